{{/* Removes the nulls from a map and the maps below it. Helm removes a null only together with a
     default, and with --reuse-values there is none. */}}
{{- define "standby-cluster.dropNulls" -}}
{{- $map := . -}}
{{- range $key, $value := $map -}}
{{- if kindIs "invalid" $value -}}
{{- $_ := unset $map $key -}}
{{- else if kindIs "map" $value -}}
{{- include "standby-cluster.dropNulls" $value -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Removes what is turned off from .Values.spec. Every template that reads the spec calls this
     first. Helm 4 ignores a null in a parent chart's values, so false also turns a default off. */}}
{{- define "standby-cluster.dropDisabled" -}}
{{- $spec := .Values.spec -}}
{{- include "standby-cluster.dropNulls" $spec -}}
{{- range $map := list ($spec.resources | default dict) ($spec.placement | default dict) $spec -}}
{{- range $key := list "relay" "resources" "requests" "limits" "placement" "spread" -}}
{{- if kindIs "bool" (get $map $key) -}}
{{- $_ := unset $map $key -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Refuses values that the schema cannot. */}}
{{- define "standby-cluster.check" -}}
{{- $spec := .Values.spec -}}
{{- $tls := dig "tls" "client" "" $spec -}}
{{- if not (dig "storage" "size" "" $spec) -}}
{{- fail "spec.storage.size is required" -}}
{{- end -}}
{{- range $path, $block := dict "spec" $spec "spec.relay" ($spec.relay | default dict) -}}
{{- $memory := dig "resources" "limits" "memory" "" $block | toString -}}
{{- if regexMatch "^[0-9]{1,9}m$" $memory -}}
{{- fail (printf "%s.resources.limits.memory is too small for any process, was %q; write mebibytes as in 512Mi" $path $memory) -}}
{{- end -}}
{{- end -}}
{{- if eq .Values.preset "kamaji" -}}
{{- if eq (toString $spec.interface) "Zeo" -}}
{{- fail "preset kamaji needs spec.interface Etcd, was Zeo" -}}
{{- end -}}
{{- if not (has $tls (list "" "Mutual")) -}}
{{- fail (printf "preset kamaji needs spec.tls.client Mutual, was %s" $tls) -}}
{{- end -}}
{{- if eq .Values.kamaji.caSecret (printf "%s-ca" (include "standby-cluster.name" .)) -}}
{{- fail "kamaji.caSecret must not be the cluster's own CA, whose key could impersonate a node" -}}
{{- end -}}
{{- range $field := list "serverSecret" "clientCASecret" -}}
{{- if dig "tls" $field "" $spec -}}
{{- fail (printf "preset kamaji sets spec.tls.%s itself; give your own CA in kamaji.caSecret" $field) -}}
{{- end -}}
{{- end -}}
{{- else if eq .Values.preset "plaintext" -}}
{{- if not (has $tls (list "" "Disabled")) -}}
{{- fail (printf "preset plaintext needs spec.tls.client Disabled, was %s" $tls) -}}
{{- end -}}
{{- if not (dig "networkPolicy" "enabled" true $spec) -}}
{{- fail "preset plaintext needs spec.networkPolicy.enabled, because nothing else keeps other pods from the data" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* A quantity as a plain number. */}}
{{- define "standby-cluster.amount" -}}
{{- $factors := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624 -}}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) -}}
{{- mulf (trimSuffix $unit (toString .)) (get $factors $unit | default 0) -}}
{{- end -}}

{{/* Takes spec.resources, and resolves a request above its limit in favor of the amount that is not
     the chart's default. Such a pod would never be created. */}}
{{- define "standby-cluster.fitResources" -}}
{{- $resources := . -}}
{{- range $name, $default := dict "cpu" "500m" "memory" "1Gi" -}}
{{- $request := dig "requests" $name "" $resources -}}
{{- $limit := dig "limits" $name "" $resources -}}
{{- if and $request $limit (gt (include "standby-cluster.amount" $request | float64) (include "standby-cluster.amount" $limit | float64)) -}}
{{- if eq (toString $request) $default -}}
{{- $_ := set $resources.requests $name $limit -}}
{{- else if and (eq $name "memory") (eq (toString $limit) $default) -}}
{{- $_ := set $resources.limits $name $request -}}
{{- else -}}
{{- fail (printf "spec.resources.requests.%s (%v) must be at most limits.%s (%v)" $name $request $name $limit) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The cluster's spec: the values, and below them the defaults of the interface and the preset. */}}
{{- define "standby-cluster.spec" -}}
{{- include "standby-cluster.check" . -}}
{{- $name := include "standby-cluster.name" . -}}
{{- $isKamaji := eq .Values.preset "kamaji" -}}
{{- $spec := deepCopy .Values.spec -}}
{{- $tls := $spec.tls | default dict -}}
{{- $mebibytes := divf (include "standby-cluster.amount" $spec.storage.size) 1048576 | int64 -}}
{{- if not $spec.storage.maxSize -}}
{{- $_ := set $spec.storage "maxSize" (printf "%dGi" (div (add (mul $mebibytes 5) 1023) 1024)) -}}
{{- end -}}
{{- /* Without the key, the CRD would give the cluster its own default. */ -}}
{{- $_ := set $spec "resources" ($spec.resources | default dict) -}}
{{- include "standby-cluster.fitResources" $spec.resources -}}
{{- if eq (toString $spec.interface) "Zeo" -}}
{{- $zeo := $spec.zeo | default dict -}}
{{- $pack := $zeo.pack | default dict -}}
{{- if and .Values.packSchedule (not $pack.schedule) -}}
{{- $_ := set $pack "schedule" .Values.packSchedule -}}
{{- /* No server can see references from other databases, so only the user may allow this. */ -}}
{{- $_ := set $pack "garbageCollection" ($pack.garbageCollection | default false) -}}
{{- $_ := set $zeo "pack" $pack -}}
{{- $_ := set $spec "zeo" $zeo -}}
{{- end -}}
{{- else -}}
{{- $etcd := $spec.etcd | default dict -}}
{{- $given := keys $etcd | join " " -}}
{{- /* On a smaller volume, the operator's default of up to 2Gi fits. */ -}}
{{- if and (ge $mebibytes 6144) (not (contains "quota" $given)) -}}
{{- $_ := set $etcd "quota" (printf "%dMi" (min 1048576 (div (mul $mebibytes 2) 5))) -}}
{{- end -}}
{{- if not (contains "autoCompaction" $given) -}}
{{- /* Kamaji turns off the API servers' own compaction. */ -}}
{{- $_ := set $etcd "autoCompactionRetention" (ternary "5m" "1h" $isKamaji) -}}
{{- end -}}
{{- if and $isKamaji (not $etcd.auth) -}}
{{- $_ := set $etcd "auth" (dict "rootPasswordSecret" (dict "name" (printf "%s-root-password" $name))) -}}
{{- end -}}
{{- $_ := set $spec "etcd" $etcd -}}
{{- end -}}
{{- if $isKamaji -}}
{{- $_ := set $tls "serverSecret" (dict "name" (printf "%s-kamaji-server" $name)) -}}
{{- $_ := set $tls "clientCASecret" (dict "name" (include "standby-cluster.caSecret" .) "key" "tls.crt") -}}
{{- $memory := list (dig "resources" "requests" "memory" "" $spec) (dig "resources" "limits" "memory" "" $spec) -}}
{{- if and .Values.kamaji.memory (eq (toJson $memory) `["1Gi","1Gi"]`) -}}
{{- $_ := set $spec.resources.requests "memory" .Values.kamaji.memory -}}
{{- $_ := set $spec.resources.limits "memory" .Values.kamaji.memory -}}
{{- end -}}
{{- else if eq .Values.preset "plaintext" -}}
{{- $_ := set $tls "client" "Disabled" -}}
{{- end -}}
{{- if kindIs "map" $spec.relay -}}
{{- if and (ne (toString $spec.relay.mode) "Sidecar") (not (hasKey $spec.relay "fallback")) -}}
{{- $_ := set $spec.relay "fallback" "Direct" -}}
{{- end -}}
{{- if and $isKamaji (ge (int ($spec.instances | default 3)) 3) (not (hasKey $spec.relay "memberPorts")) -}}
{{- $_ := set $spec.relay "memberPorts" true -}}
{{- end -}}
{{- end -}}
{{- if $tls -}}
{{- $_ := set $spec "tls" $tls -}}
{{- end -}}
{{- toYaml $spec -}}
{{- end -}}
