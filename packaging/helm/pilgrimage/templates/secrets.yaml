{{/* A generated Secret. Arguments: the root context, a suffix for the name, the type, and the data if it is new. */}}
{{- define "pilgrimage.secret" }}
{{- $root := index . 0 }}
{{- $live := lookup "v1" "Secret" $root.Release.Namespace (print (include "pilgrimage.name" $root) (index . 1)) }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "pilgrimage.metadata" (list $root (index . 1)) | nindent 2 }}
  annotations:
    # The volumes outlive `helm uninstall`, so their keys must too.
    helm.sh/resource-policy: keep
{{- /* A list is never empty, unless the chart is only rendered. Then each rendering has other keys. */}}
{{- if not (or $live (lookup "v1" "Secret" $root.Release.Namespace "")) }}
    pilgrimage/warning: >-
      This chart was rendered without access to the cluster, so it cannot keep its keys. The Secret is immutable,
      so that the next rendering does not replace them. Name a Secret of your own with existingSecret.
immutable: true
{{- end }}
type: {{ index . 2 }}
data:
  {{- $live.data | default (index . 3) | toYaml | nindent 2 }}
{{- end }}

{{- if not .Values.clusterKey.existingSecret }}
{{- include "pilgrimage.secret" (list . "-cluster" "Opaque" (dict "cluster.key" (randBytes 32 | b64enc))) }}
{{- end }}

{{- if not .Values.adminPassword.existingSecret }}
{{- include "pilgrimage.secret" (list . "-admin" "Opaque" (dict "password" (randAlphaNum 32 | b64enc))) }}
{{- end }}

{{- if and .Values.masterKey.existingSecret (not .Values.masterKey.enabled) }}
{{- fail "masterKey.existingSecret needs masterKey.enabled=true, or records would not be encrypted" }}
{{- end }}
{{- if and .Values.masterKey.enabled (not .Values.masterKey.existingSecret) }}
{{- include "pilgrimage.secret" (list . "-master" "Opaque" (dict "master.key" (randBytes 32 | b64enc))) }}
{{- end }}

{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- $name := include "pilgrimage.name" . }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{- $hosts := list $name $service (print $service ".svc") (print $service ".svc." .Values.clusterDomain) (print "*." (include "pilgrimage.podDomain" .)) "localhost" }}
{{- $ca := genCA (print $name " CA") 3650 }}
{{- $cert := genSignedCert $name (list "127.0.0.1" "::1") $hosts 730 $ca }}
{{- include "pilgrimage.secret" (list . "-tls" "kubernetes.io/tls" (dict "tls.crt" (b64enc $cert.Cert) "tls.key" (b64enc $cert.Key) "ca.crt" (b64enc $ca.Cert))) }}
{{- end }}
