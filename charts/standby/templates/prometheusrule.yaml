{{- /* The parentheses allow `helm upgrade --reuse-values` from a release without these values. */}}
{{- if (.Values.metrics.prometheusRule).enabled }}
{{- $settings := .Values.metrics.prometheusRule }}
{{- /* The leader of another release must not hide that this one has none. */}}
{{- $leader := printf "absent(standby_operator_is_leader{namespace=%q} == 1)" .Release.Namespace }}
{{- $file := .Files.Get "files/alerts.yaml" | replace "absent(standby_operator_is_leader == 1)" $leader | fromYaml }}
{{- $disabled := $settings.disabled | default list }}
{{- $known := list }}
{{- $groups := list }}
{{- range $group := $file.groups }}
  {{- $rules := list }}
  {{- range $rule := $group.rules }}
    {{- $known = append $known $rule.alert }}
    {{- $url := printf "%s#%s" ($settings.runbookUrl | default "docs/runbook.md") (lower $rule.alert) }}
    {{- $_ := set $rule.annotations "runbook_url" $url }}
    {{- $_ := mergeOverwrite $rule.labels ($settings.alertLabels | default dict) }}
    {{- if eq $rule.alert "StandbyOperatorDown" }}
      {{- $_ := set $rule.labels "namespace" $.Release.Namespace }}
    {{- end }}
    {{- if not (has $rule.alert $disabled) }}
      {{- $rules = append $rules $rule }}
    {{- end }}
  {{- end }}
  {{- if $rules }}
    {{- $groups = append $groups (dict "name" $group.name "rules" $rules) }}
  {{- end }}
{{- end }}
{{- range $disabled }}
  {{- if not (has . $known) }}
    {{- fail (printf "metrics.prometheusRule.disabled: there is no alert %q. The alerts are %s" . (join ", " $known)) }}
  {{- end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "standby.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "standby.labels" . | nindent 4 }}
    {{- with $settings.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  groups:
    {{- toYaml $groups | nindent 4 }}
{{- end }}
