{{/* Refuses extra variables and volumes that would replace the chart's own, or have no effect. Arguments: the root context, and the pod template. */}}
{{- define "pilgrimage.checkExtras" }}
{{- $values := (index . 0).Values }}
{{- $spec := (index . 1 | fromYaml).spec }}
{{- $container := first $spec.containers }}

{{- /* Besides the container's variables, those that its command sets and those that belong to other values. */}}
{{- $variables := list "POD_ZONE" "PILGRIMAGE_BOOTSTRAP_EXPECT" }}
{{- range $container.env }}{{ $variables = append $variables .name }}{{ end }}
{{- if ne (include "pilgrimage.rackFrom" (index . 0)) "none" }}{{ $variables = append $variables "PILGRIMAGE_RACK" }}{{ end }}
{{- range list "BOOTSTRAP" "NODES" "OBJECT_STORE" "RESTORE" "KAFKA_LISTEN" "KAFKA_ADVERTISE" }}
{{- $variables = append $variables (print "PILGRIMAGE_" .) }}
{{- end }}
{{- range $values.extraEnv }}
{{- if lt (len (without $variables .name)) (sub (len $variables) 1) }}
{{- fail (printf "extraEnv cannot set %s: the chart manages it, or it is set twice" .name) }}
{{- end }}
{{- end }}

{{- $volumes := list "data" }}
{{- range $spec.volumes }}
{{- if has .name $volumes }}{{ fail (printf "extraVolumes cannot have the name %s: another volume has it" .name) }}{{ end }}
{{- $volumes = append $volumes .name }}
{{- end }}

{{- $paths := list }}
{{- range $container.volumeMounts }}
{{- if not (has .name $volumes) }}{{ fail (printf "extraVolumeMounts names the volume %s, which extraVolumes lacks" .name) }}{{ end }}
{{- if has (clean .mountPath) $paths }}{{ fail (printf "extraVolumeMounts cannot use %s: another volume is mounted there" .mountPath) }}{{ end }}
{{- $paths = append $paths (clean .mountPath) }}
{{- end }}
{{- end }}
