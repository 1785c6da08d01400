"""The entry for `INSTALLED_APPS`, which adds the command `work`."""

from django.apps import AppConfig


class PilgrimageConfig(AppConfig):
    name = "pilgrimage.django"
    label = "pilgrimage"
