{{- if .Values.backup.enabled }}
{{- $fullname := include "kvorum.fullname" . }}
{{- $selector := printf "app.kubernetes.io/name: %s-backup\napp.kubernetes.io/instance: %s" (include "kvorum.name" .) .Release.Name }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $fullname }}-backup
  labels:
    {{- $selector | nindent 4 }}
spec:
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $selector | nindent 8 }}
    spec:
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with default .Values.serviceAccountName .Values.backup.serviceAccountName }}
      serviceAccountName: {{ . }}
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        {{- include "kvorum.podSecurity" . | nindent 8 }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: backup
          image: {{ include "kvorum.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - backup
            - start
            - --to
            - {{ required "backup.to says where backups go" .Values.backup.to | quote }}
            {{- if not (contains "--metrics-listen" (toJson .Values.backup.extraArgs)) }}
            - --metrics-listen
            - {{ printf "%s:7402" .Values.listenHost | quote }}
            {{- end }}
            {{- if .Values.backup.encryptKeySecret }}
            - --encrypt-key-file
            - /etc/kvorum/backup/key
            {{- end }}
            {{- with .Values.backup.extraArgs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          env:
            - name: KVORUM_ENDPOINTS
              value: {{ printf "%s.%s.svc:7400" $fullname .Release.Namespace }}
            {{- with include "kvorum.clientEnv" (dict "tls" .Values.tls "userSecret" (default .Values.joinAs.secret .Values.backup.userSecret)) }}
            {{- . | trim | nindent 12 }}
            {{- end }}
            {{- with .Values.backup.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.backup.credentialsSecret }}
          envFrom:
            - secretRef:
                name: {{ . }}
          {{- end }}
          ports:
            - name: metrics
              containerPort: 7402
          {{- if not (contains "--metrics-listen" (toJson .Values.backup.extraArgs)) }}
          livenessProbe:
            httpGet:
              path: /metrics
              port: metrics
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 12
          readinessProbe:
            httpGet:
              path: /metrics?ready
              port: metrics
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          {{- end }}
          securityContext:
            {{- include "kvorum.containerSecurity" . | nindent 12 }}
          {{- with .Values.backup.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - name: tmp
              mountPath: /tmp
            {{- if .Values.tls.clients.secret }}
            - name: tls
              mountPath: /etc/kvorum/tls
            {{- end }}
            {{- if .Values.backup.encryptKeySecret }}
            - name: encrypt-key
              mountPath: /etc/kvorum/backup
            {{- end }}
            {{- if .Values.backup.claim }}
            - name: backup
              mountPath: /backup
            {{- end }}
            {{- with .Values.backup.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        {{- with .Values.tls.clients.secret }}
        - name: tls
          secret:
            secretName: {{ . }}
            defaultMode: 288 # 0440
        {{- end }}
        {{- with .Values.backup.encryptKeySecret }}
        - name: encrypt-key
          secret:
            secretName: {{ . }}
            defaultMode: 288 # 0440
        {{- end }}
        {{- with .Values.backup.claim }}
        - name: backup
          persistentVolumeClaim:
            claimName: {{ . }}
        {{- end }}
        {{- with .Values.backup.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
