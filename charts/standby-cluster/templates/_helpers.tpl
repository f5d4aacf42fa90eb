{{/* The cluster's name. In another chart, the release's name would collide with that chart's objects. */}}
{{- define "standby-cluster.name" -}}
{{- $name := .Values.name | default (ternary .Release.Name (printf "%s-db" .Release.Name) .Chart.IsRoot) -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$" $name) -}}
{{- fail (printf "name must start with a letter, contain only a-z, 0-9 and -, and have at most 40 characters, was %q" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{- define "standby-cluster.labels" -}}
app.kubernetes.io/name: standby-cluster
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* The metadata of an object that a protected cluster needs, and that therefore outlives the release. */}}
{{- define "standby-cluster.metadata" -}}
labels:
  {{- include "standby-cluster.labels" . | nindent 2 }}
{{- if .Values.spec.deletionProtection }}
annotations:
  helm.sh/resource-policy: keep
{{- end }}
{{- end -}}

{{/* The same with the user's labels and annotations, which may not change the chart's own. */}}
{{- define "standby-cluster.clusterMetadata" -}}
{{- $metadata := include "standby-cluster.metadata" . | fromYaml -}}
{{- range $field := list "labels" "annotations" -}}
{{- $all := get $metadata $field | default dict -}}
{{- range $key, $value := get $.Values $field | default dict -}}
{{- if kindIs "string" $value -}}
{{- if and (hasKey $all $key) (ne (get $all $key) $value) -}}
{{- fail (printf "%s must not change %s, which the chart sets to %q" $field $key (get $all $key)) -}}
{{- end -}}
{{- $_ := set $all $key $value -}}
{{- $_ := set $metadata $field $all -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml $metadata -}}
{{- end -}}

{{- define "standby-cluster.caSecret" -}}
{{- .Values.kamaji.caSecret | default (printf "%s-kamaji-ca" (include "standby-cluster.name" .)) -}}
{{- end -}}

{{/* The Service that clients use. */}}
{{- define "standby-cluster.service" -}}
{{- $suffix := ternary "rw" "ha" (eq (toString .Values.spec.interface) "Zeo") -}}
{{- printf "%s-%s" (include "standby-cluster.name" .) (ternary "relay" $suffix (kindIs "map" .Values.spec.relay)) -}}
{{- end -}}

{{- define "standby-cluster.port" -}}
{{- ternary 8100 2379 (eq (toString .Values.spec.interface) "Zeo") -}}
{{- end -}}

{{/* The addresses that clients list, separated by commas. */}}
{{- define "standby-cluster.endpoints" -}}
{{- $host := printf "%s.%s.svc" (include "standby-cluster.service" .) .Release.Namespace -}}
{{- if dig "relay" "memberPorts" false (include "standby-cluster.spec" . | fromYaml) -}}
{{- printf "%[1]s:2385,%[1]s:2386,%[1]s:2387" $host -}}
{{- else -}}
{{- printf "%s:%s" $host (include "standby-cluster.port" .) -}}
{{- end -}}
{{- end -}}
