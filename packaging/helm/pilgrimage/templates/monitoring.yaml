{{- /* Values that were reused from an older chart have none of these. */}}
{{- $monitoring := .Values.monitoring | default dict }}
{{- $scrape := $monitoring.podMonitor | default dict }}
{{- $rules := $monitoring.rules | default dict }}
{{- $dashboard := $monitoring.dashboard | default dict }}
{{- $name := include "pilgrimage.name" . }}
{{- $job := $monitoring.job | default (printf "%s/%s" .Release.Namespace $name) }}

{{- /* Arguments: the root context, a suffix for the name, and further labels. */}}
{{- define "pilgrimage.labelledMetadata" }}
{{- mergeOverwrite (include "pilgrimage.metadata" . | fromYaml) (dict "labels" (index . 2 | default dict)) | toYaml }}
{{- end }}

{{- if $scrape.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "pilgrimage.labelledMetadata" (list . "" $monitoring.labels) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "pilgrimage.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      scheme: {{ include "pilgrimage.scheme" . }}
      interval: 15s
      authorization:
        credentials:
          name: {{ required "monitoring.podMonitor.existingSecret must name a Secret with a viewer's API key" $scrape.existingSecret | quote }}
          key: token
      {{- if and .Values.tls.enabled (not $scrape.publicCa) }}
      tlsConfig:
        ca:
          secret: { name: {{ .Values.tls.existingSecret | default (print $name "-tls") | quote }}, key: ca.crt }
      {{- end }}
      relabelings:
        # The certificate has each pod's DNS name, and not its address.
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: __address__
          replacement: "${1}.{{ include "pilgrimage.podDomain" . }}:{{ .Values.ports.http }}"
        - { sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance }
        - { targetLabel: job, replacement: {{ quote $job }} }
{{- end }}

{{- if $rules.enabled }}
{{- if not (or $scrape.enabled $monitoring.job) }}
{{- fail "monitoring.rules needs monitoring.podMonitor.enabled=true, or your own scrape job's name in monitoring.job" }}
{{- end }}
{{- $manual := $rules.manualUrl | default "src/docs" | trimSuffix "/" }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "pilgrimage.labelledMetadata" (list . "" $monitoring.labels) | nindent 2 }}
spec:
  {{- .Files.Get "files/alerts.yaml" | replace `job="pilgrimage"` (printf "job=%q" $job) | replace "job: pilgrimage" (printf "job: %q" $job) | replace "src/docs" $manual | nindent 2 }}
{{- end }}

{{- if $dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "pilgrimage.labelledMetadata" (list . "-dashboard" ($dashboard.labels | default (dict "grafana_dashboard" "1"))) | nindent 2 }}
data:
  pilgrimage.json: {{ .Files.Get "files/dashboard.json" | quote }}
{{- end }}
