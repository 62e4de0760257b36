{{- $fullname := include "kvorum.fullname" . }}
{{/* The alerts look for it: one job is one cluster. */}}
{{- $job := printf "kvorum-%s-%s" .Release.Namespace $fullname }}
{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $fullname }}
  labels:
    {{- include "kvorum.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "kvorum.selector" $ | nindent 6 }}
      app.kubernetes.io/component: peers
  endpoints:
    - port: probes
      path: /metrics
      interval: {{ .interval }}
      relabelings:
        - targetLabel: job
          replacement: {{ $job }}
{{- if $.Values.backup.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $fullname }}-backup
  labels:
    {{- include "kvorum.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ include "kvorum.name" $ }}-backup
      app.kubernetes.io/instance: {{ $.Release.Name }}
  podMetricsEndpoints:
    - port: metrics
      path: /metrics
      interval: {{ .interval }}
      relabelings:
        - targetLabel: job
          replacement: {{ $job }}-backup
{{- end }}
{{- end }}
{{- end }}
{{- with .Values.metrics.prometheusRule }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $fullname }}
  labels:
    {{- include "kvorum.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- $rules := $.Files.Get "files/rules.yaml" }}
  {{- /* The chart knows which jobs must exist, even if Prometheus has never seen them. */}}
  {{- if $.Values.metrics.serviceMonitor.enabled }}
  {{- $absent := "or on (job) absent(up{job=%q})" }}
  {{- $rules = replace (printf (print "# " $absent) "NODES_JOB") (printf $absent $job) $rules }}
  {{- if $.Values.backup.enabled }}
  {{- $rules = replace (printf (print "# " $absent) "BACKUP_JOB") (printf $absent (print $job "-backup")) $rules }}
  {{- end }}
  {{- end }}
  {{- $rules | replace "runbook_url: " (printf "runbook_url: %s" .runbookPrefix) | nindent 2 }}
{{- end }}
{{- end }}
