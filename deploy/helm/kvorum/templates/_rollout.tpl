{{- /*
Refuses an upgrade whose rollout would end a working majority. Kubernetes replaces the pods from the last one down,
and before 1.37 it waits only for those above the next one. So a pod that is down below a ready one stays down
while that one is stopped. Renders nothing.
A rollback renders no template, and no hook can guard it: Helm runs the hooks of the revision that it returns to, and
one that fails leaves the release pending, which blocks every upgrade.
*/}}
{{- define "kvorum.checkRollout" }}
{{- $root := .root }}
{{- if and $root.Release.IsUpgrade (not $root.Values.allowOutage) (semverCompare "<1.37.0-0" $root.Capabilities.KubeVersion.Version) }}
{{- $live := default dict (lookup "apps/v1" "StatefulSet" $root.Release.Namespace .name) }}
{{- $isWhole := ge (int (dig "status" "readyReplicas" 0 $live)) (int (dig "spec" "replicas" 0 $live)) }}
{{- if and (not $isWhole) (ne (dig "metadata" "annotations" "kvorum/pod" "" $live) .podSum) }}
{{- $count := min $live.spec.replicas $root.Values.replicas | int }}
{{- $ready := 0 }}
{{- $down := list }}
{{- $downBelow := list }}
{{- range $ordinal := until $count }}
{{- $name := printf "%s-%d" $.name $ordinal }}
{{- $pod := default dict (lookup "v1" "Pod" $root.Release.Namespace $name) }}
{{- $isReady := false }}
{{- range dig "status" "conditions" list $pod }}
{{- $isReady = or $isReady (and (eq .type "Ready") (eq .status "True")) }}
{{- end }}
{{- if and $isReady (not (dig "metadata" "deletionTimestamp" "" $pod)) }}
{{- $ready = add1 $ready }}
{{- $downBelow = $down }}
{{- else }}
{{- $down = append $down $name }}
{{- end }}
{{- end }}
{{- $majority := add1 (div $count 2) }}
{{- if and $downBelow (ge $ready $majority) (lt (sub $count (add1 (len $downBelow))) $majority) }}
{{- fail (printf "this upgrade stops another pod while %s is not ready, which ends the majority: repair that first, or pass --set allowOutage=true" (join ", " $downBelow)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
