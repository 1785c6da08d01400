apiVersion: v2
name: pilgrimage
description: An HTTP-first, replicated message log that scales its own StatefulSet
type: application
version: 0.10.0
