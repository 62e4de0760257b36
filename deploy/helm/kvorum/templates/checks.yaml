{{- /* Rejects values that the schema accepts one by one, but that cannot work. Renders nothing. */}}
{{- $values := .Values }}
{{- if eq (toString $values.enabled) "false" }}
{{- fail "enabled is false, but only the `condition` of a parent chart's dependency can disable this chart" }}
{{- end }}

{{- if ge (int $values.drainSeconds) (int (default 30 $values.terminationGracePeriodSeconds)) }}
{{- fail (printf "drainSeconds is %v, so pods are killed before they stop: raise terminationGracePeriodSeconds (%v) above it" $values.drainSeconds $values.terminationGracePeriodSeconds) }}
{{- end }}
{{- if regexMatch "^127\\.|^\\[::1\\]$" $values.listenHost }}
{{- fail (printf "listenHost is %s, which no other pod can reach: use 0.0.0.0 or [::]" $values.listenHost) }}
{{- end }}
{{- if regexMatch ":[^/@]*$" $values.image.repository }}
{{- fail (printf "image.repository is %s: put its end into image.tag or image.digest" $values.image.repository) }}
{{- end }}
{{- if not (regexMatch "^[a-z0-9][a-z0-9-]*$" (include "kvorum.fullname" .)) }}
{{- fail (printf "%s cannot name a service: set fullnameOverride to lower-case letters, digits and dashes" (include "kvorum.fullname" .)) }}
{{- end }}
{{- range $label, $own := include "kvorum.selector" . | fromYaml }}
{{- if ne (dig $label $own (default dict $values.podLabels) | toString) (toString $own) }}
{{- fail (printf "podLabels changes %s, by which the chart selects its pods: remove it" $label) }}
{{- end }}
{{- end }}
{{- $security := include "kvorum.podSecurity" . | fromYaml }}
{{- if and $security.runAsNonRoot (eq (toString $security.runAsUser) "0") }}
{{- fail "podSecurityContext.runAsUser is 0: set another user, or runAsNonRoot: false" }}
{{- end }}

{{- if not $values.insecure }}
{{- $settings := default dict $values.settings }}
{{- $trusted := "or set insecure=true to trust the network, as a running cluster must until it has moved to TLS (docs/operations/kubernetes.md#tls)" }}
{{- $hasPeerTls := or $values.tls.peers.secret (dig "peerTls" "certFile" "" $settings) }}
{{- if not (and $hasPeerTls (eq (dig "peerTls" "mode" "require" $settings | toString) "require")) }}
{{- fail (printf "any pod could act as a node: set tls.peers.secret and tls.clients.secret, and no settings.peerTls.mode, %s" $trusted) }}
{{- end }}
{{- $hasCertificates := and $values.tls.clients.secret (eq (include "kvorum.clientCertAuth" .) "yes") (eq (dig "tls" "mode" "require" $settings | toString) "require") }}
{{- if not (or $hasCertificates $values.clientsLogIn) }}
{{- fail (printf "nodes refuse clients without a certificate or a login: set tls.clients.secret with clientCertAuth yes, or set clientsLogIn=true and enable authentication, %s" $trusted) }}
{{- end }}
{{- end }}

{{- include "kvorum.checkPod" (dict "prefix" "" "values" $values "volumes" (list "data" "settings" "join" "tmp" "tls" "peer-tls")) }}
{{- with $values.backup }}
{{- if .enabled }}
{{- include "kvorum.checkPod" (dict "prefix" "backup." "values" . "volumes" (list "tmp" "tls" "encrypt-key" (ternary "backup" "" (not (empty .claim))))) }}
{{- $to := printf "%s/" (clean (default "" .to)) }}
{{- $isWritable := and .claim (hasPrefix "/backup/" $to) }}
{{- range .extraVolumeMounts }}
{{- $isWritable = or $isWritable (and (not .readOnly) (hasPrefix (printf "%s/" (clean .mountPath)) $to)) }}
{{- end }}
{{- if and (hasPrefix "/" $to) (not $isWritable) }}
{{- fail (printf "backup.to is %s, which is on no writable volume: set backup.claim" .to) }}
{{- end }}
{{- end }}
{{- end }}
