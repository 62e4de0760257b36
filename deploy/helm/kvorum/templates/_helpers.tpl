{{- define "kvorum.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 63 | trimSuffix "-" }}
{{- end }}

{{/* Short enough for what is put behind it: -peers, -backup, and a pod's number. */}}
{{- define "kvorum.fullname" -}}
{{- if .Values.fullnameOverride }}
{{- .Values.fullnameOverride | trunc 50 | trimSuffix "-" }}
{{- else if contains (include "kvorum.name" .) .Release.Name }}
{{- .Release.Name | trunc 50 | trimSuffix "-" }}
{{- else }}
{{- printf "%s-%s" .Release.Name (include "kvorum.name" .) | trunc 50 | trimSuffix "-" }}
{{- end }}
{{- end }}

{{- define "kvorum.selector" -}}
app.kubernetes.io/name: {{ include "kvorum.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "kvorum.labels" -}}
{{ include "kvorum.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "kvorum.image" -}}
{{- with .Values.image }}
{{- if .digest }}
{{- printf "%s@%s" .repository .digest }}
{{- else }}
{{- printf "%s:%s" .repository (default $.Chart.AppVersion .tag) }}
{{- end }}
{{- end }}
{{- end }}

{{/* The address of a pod; the kubelet puts its namespace in. */}}
{{- define "kvorum.podHost" -}}
{{ printf "%s.%s-peers.$(POD_NAMESPACE).svc" .pod .fullname }}
{{- end }}

{{/* YAML reads a bare yes or no as true or false. */}}
{{- define "kvorum.clientCertAuth" -}}
{{- $mode := .Values.tls.clients.clientCertAuth | toString }}
{{- get (dict "true" "yes" "false" "no") $mode | default $mode }}
{{- end }}

{{- define "kvorum.cluster" -}}
{{- $fullname := include "kvorum.fullname" . }}
{{- $members := list }}
{{- range $i := until (int .Values.founders) }}
{{- $host := include "kvorum.podHost" (dict "pod" (printf "%s-%d" $fullname $i) "fullname" $fullname) }}
{{- $members = append $members (printf "%d=%s:7401/%s:7400" (add1 $i) $host $host) }}
{{- end }}
{{- join "," $members }}
{{- end }}

{{/* How the command line reaches the nodes, over TLS where clients have to, and the secret of its user. */}}
{{- define "kvorum.clientEnv" -}}
{{- if .tls.clients.secret }}
- name: KVORUM_CACERT
  value: /etc/kvorum/tls/ca.crt
- name: KVORUM_CERT
  value: /etc/kvorum/tls/tls.crt
- name: KVORUM_KEY
  value: /etc/kvorum/tls/tls.key
{{- end }}
{{- with .userSecret }}
- name: KVORUM_USER
  valueFrom:
    secretKeyRef:
      name: {{ . }}
      key: username
- name: KVORUM_PASSWORD
  valueFrom:
    secretKeyRef:
      name: {{ . }}
      key: password
{{- end }}
{{- end }}

{{- define "kvorum.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
{{- end }}

{{/* podSecurityContext may be null, and a subchart may see nulls inside it. */}}
{{- define "kvorum.podSecurity" -}}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- $given := ternary .Values.podSecurityContext (dict "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001) (kindIs "map" .Values.podSecurityContext) }}
{{- range $name, $value := $given }}
{{- if not (kindIs "invalid" $value) }}
{{- $_ := set $context $name $value }}
{{- end }}
{{- end }}
{{- toYaml $context }}
{{- end }}

{{/* A quantity such as 512Mi or 100m as a number. */}}
{{- define "kvorum.quantity" -}}
{{- $units := dict "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624 "Ei" 1152921504606846976 }}
{{- $unit := regexFind "[A-Za-z]+$" (toString .) }}
{{- mulf (trimSuffix $unit (toString .)) (get $units $unit | default 1) }}
{{- end }}

{{/* Checks the resources and extra volumes in `values`. `volumes` are the names that the chart uses. */}}
{{- define "kvorum.checkPod" -}}
{{- $resources := default dict .values.resources }}
{{- range $name, $limit := $resources.limits }}
{{- $request := get (default dict $resources.requests) $name | default 0 }}
{{- $amount := include "kvorum.quantity" $limit | float64 }}
{{- if and (eq $name "memory") (gt $amount 0.0) (lt $amount 33554432.0) }}
{{- fail (printf "%sresources.limits.memory is %v, in which Node.js cannot start: write it with Mi or Gi" $.prefix $limit) }}
{{- end }}
{{- if and $limit (gt (include "kvorum.quantity" $request | float64) $amount) }}
{{- fail (printf "%sresources.requests.%s is %v, above the limit of %v: lower the request" $.prefix $name $request $limit) }}
{{- end }}
{{- end }}
{{- $volumes := .volumes }}
{{- range .values.extraVolumes }}
{{- if has .name $volumes }}
{{- fail (printf "%sextraVolumes: the name %q is taken" $.prefix .name) }}
{{- end }}
{{- $volumes = append $volumes .name }}
{{- end }}
{{- range .values.extraVolumeMounts }}
{{- if not (has .name $volumes) }}
{{- fail (printf "%sextraVolumeMounts: no volume is named %q: add it to %sextraVolumes" $.prefix .name $.prefix) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Each half of V8's young generation: 1 MiB for 256 MiB of a memory limit in Mi or Gi, and at most 8. */}}
{{- define "kvorum.semiSpaceMib" -}}
{{- $limit := get (default dict (default dict .Values.resources).limits) "memory" | toString -}}
{{- $unitMib := get (dict "Mi" 1 "Gi" 1024) (regexFind "[MG]i$" $limit) -}}
{{- if $unitMib }}{{ div (mulf (regexFind "^[0-9.]+" $limit) $unitMib | int) 256 | max 1 | min 8 }}{{ else }}8{{ end -}}
{{- end }}
