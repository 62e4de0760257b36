{{- define "kvorum.pod" }}
{{- $fullname := include "kvorum.fullname" . }}
    metadata:
      labels:
        {{- include "kvorum.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        kvorum/settings: {{ .Values.settings | toJson | sha256sum | trunc 16 | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ . }}
      {{- end }}
      automountServiceAccountToken: false
      # The variables of service links begin with KVORUM_, as those of settings do.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      securityContext:
        {{- include "kvorum.podSecurity" . | nindent 8 }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        {{- if .Values.affinity }}
        {{- toYaml .Values.affinity | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "kvorum.selector" . | nindent 20 }}
        {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: kvorum
          image: {{ include "kvorum.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [serve]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: KVORUM_DATA
              value: /var/lib/kvorum/node
            - name: KVORUM_CONFIG
              value: /etc/kvorum/settings/kvorum.json
            # Both count only while the data directory is empty: after that the node knows who it is.
            - name: KVORUM_CLUSTER
              value: {{ include "kvorum.cluster" . }}
            - name: KVORUM_JOIN_FILE
              value: /etc/kvorum/join/$(POD_NAME)
            - name: KVORUM_SERVER_CLIENT_LISTEN
              value: {{ printf "%s:7400" .Values.listenHost | quote }}
            - name: KVORUM_SERVER_PEER_LISTEN
              value: {{ printf "%s:7401" .Values.listenHost | quote }}
            - name: KVORUM_PROBES_LISTEN
              value: {{ printf "%s:7402" .Values.listenHost | quote }}
            - name: KVORUM_SERVER_CLIENT_ADVERTISE
              value: {{ include "kvorum.podHost" (dict "pod" "$(POD_NAME)" "fullname" $fullname) }}:7400
            - name: KVORUM_SERVER_PEER_ADVERTISE
              value: {{ include "kvorum.podHost" (dict "pod" "$(POD_NAME)" "fullname" $fullname) }}:7401
            - name: KVORUM_PROBES_DRAIN_MS
              value: {{ mul 1000 .Values.drainSeconds | quote }}
            # For `kubectl exec POD -- kvorum status`.
            - name: KVORUM_ENDPOINTS
              value: {{ include "kvorum.podHost" (dict "pod" "$(POD_NAME)" "fullname" $fullname) }}:7400
            {{- if .Values.tls.clients.secret }}
            - name: KVORUM_TLS_CERT_FILE
              value: /etc/kvorum/tls/tls.crt
            - name: KVORUM_TLS_KEY_FILE
              value: /etc/kvorum/tls/tls.key
            {{- if ne (include "kvorum.clientCertAuth" .) "no" }}
            - name: KVORUM_TLS_TRUSTED_CA_FILE
              value: /etc/kvorum/tls/ca.crt
            {{- end }}
            - name: KVORUM_TLS_CLIENT_CERT_AUTH
              value: {{ include "kvorum.clientCertAuth" . | quote }}
            {{- end }}
            {{- if .Values.tls.peers.secret }}
            - name: KVORUM_PEER_TLS_CERT_FILE
              value: /etc/kvorum/peer-tls/tls.crt
            - name: KVORUM_PEER_TLS_KEY_FILE
              value: /etc/kvorum/peer-tls/tls.key
            - name: KVORUM_PEER_TLS_TRUSTED_CA_FILE
              value: /etc/kvorum/peer-tls/ca.crt
            {{- end }}
            {{- if .Values.insecure }}
            - name: KVORUM_SERVER_INSECURE
              value: "yes"
            {{- end }}
            {{- with include "kvorum.clientEnv" (dict "tls" .Values.tls "userSecret" .Values.joinAs.secret) }}
            {{- . | trim | nindent 12 }}
            {{- end }}
            {{- if not (contains `"name":"NODE_OPTIONS"` (toJson .Values.extraEnv)) }}
            - name: NODE_OPTIONS
              value: --max-semi-space-size={{ include "kvorum.semiSpaceMib" . }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: client
              containerPort: 7400
            - name: peer
              containerPort: 7401
            - name: probes
              containerPort: 7402
          # A day: what is read, replayed or fetched is not read sooner by a restart.
          startupProbe:
            httpGet:
              path: /startupz
              port: probes
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 17280
          livenessProbe:
            httpGet:
              path: /livez
              port: probes
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: probes
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          securityContext:
            {{- include "kvorum.containerSecurity" . | nindent 12 }}
          {{- with .Values.resources }}
          {{- $requests := dict "memory" (get (default dict .limits) "memory" | default "1Gi") }}
          resources:
            {{- toYaml (merge (deepCopy .) (dict "requests" $requests)) | nindent 12 }}
          {{- end }}
          volumeMounts:
            - name: data
              mountPath: /var/lib/kvorum
            - name: settings
              mountPath: /etc/kvorum/settings
            - name: join
              mountPath: /etc/kvorum/join
            - name: tmp
              mountPath: /tmp
            {{- if .Values.tls.clients.secret }}
            - name: tls
              mountPath: /etc/kvorum/tls
            {{- end }}
            {{- if .Values.tls.peers.secret }}
            - name: peer-tls
              mountPath: /etc/kvorum/peer-tls
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: settings
          configMap:
            name: {{ $fullname }}
        - name: join
          configMap:
            name: {{ $fullname }}-join
        - name: tmp
          emptyDir: {}
        {{- with .Values.tls.clients.secret }}
        - name: tls
          secret:
            secretName: {{ . }}
            # Nodes reject private keys that everybody can read.
            defaultMode: 288 # 0440
        {{- end }}
        {{- with .Values.tls.peers.secret }}
        - name: peer-tls
          secret:
            secretName: {{ . }}
            defaultMode: 288 # 0440
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
{{- $fullname := include "kvorum.fullname" . }}
{{- $podSum := include "kvorum.pod" . | sha256sum | trunc 16 }}
{{- include "kvorum.checkRollout" (dict "root" . "name" $fullname "podSum" $podSum) }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $fullname }}
  labels:
    {{- include "kvorum.labels" . | nindent 4 }}
  annotations:
    kvorum/pod: {{ $podSum | quote }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $fullname }}-peers
  # Pods wait for each other at bootstrap and after an outage, so starting them one by one would hang.
  podManagementPolicy: Parallel
  # Pods are replaced one at a time, the next when the last one is ready.
  updateStrategy:
    type: RollingUpdate
  minReadySeconds: 5
  selector:
    matchLabels:
      {{- include "kvorum.selector" . | nindent 6 }}
  template:
    {{- include "kvorum.pod" . }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
