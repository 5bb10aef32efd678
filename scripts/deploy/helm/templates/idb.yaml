{{- $name := .Release.Name }}
{{- $labels := dict "app" $name }}
{{- $backup := .Values.backup | default dict }}
{{- $encryption := .Values.encryption | default dict }}
{{- $ask := .Values.ask | default dict }}
{{- $settings := .Values.settings | default dict }}
{{- if lt (int .Values.nodes) 1 }}{{ fail "nodes: want 1 or more" }}{{ end }}
# The names of the pods. Nodes find each other before they are ready, and have to.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ toJson $labels }}
  ports:
    - {name: client, port: 7400}
    - {name: peer, port: 7401}
    - {name: http, port: 7402}
    {{- if .Values.mongo }}
    - {name: mongo, port: 27017}
    {{- end }}
---
# Where clients connect first: any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-client
  labels: {{ toJson $labels }}
spec:
  selector: {{ toJson $labels }}
  ports:
    - {name: client, port: 7400}
    - {name: http, port: 7402}
    {{- if .Values.mongo }}
    - {name: mongo, port: 27017}
    {{- end }}
---
# Drains and upgrades of machines stop one node at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ toJson $labels }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  replicas: {{ .Values.nodes }}
  serviceName: {{ $name }}
  # All at once: no node is ready before the cluster is formed of all of them,
  # and after a loss of power none is ready before a majority runs.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: {{ toJson $labels }}
  template:
    metadata:
      labels: {{ toJson $labels }}
    spec:
      terminationGracePeriodSeconds: 40
      enableServiceLinks: false
      automountServiceAccountToken: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{ toJson . }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{ toJson . }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{ toJson $labels }}
      containers:
        - name: idb
          image: {{ .Values.image | quote }}
          args:
            - node
            - --id=$(POD)
            - --data=/data/idb
            - --client-addr=:7400
            - --peer-addr=:7401
            - --http-addr=:7402
            - --advertise-client-addr=$(POD).{{ $name }}.$(NAMESPACE).svc:7400
            - --advertise-peer-addr=$(POD).{{ $name }}.$(NAMESPACE).svc:7401
            - --advertise-http-addr=$(POD).{{ $name }}.$(NAMESPACE).svc:7402
            {{- if .Values.mongo }}
            - --mongo-addr=:27017
            {{- if and (get $settings "mongo-replica-set") (not (get $settings "advertise-mongo-addr")) }}
            - --advertise-mongo-addr=$(POD).{{ $name }}.$(NAMESPACE).svc:27017
            {{- end }}
            {{- end }}
            {{- if .Values.tls }}
            - --tls-ca=/tls/ca.pem
            - --tls-cert=/tls/$(POD).pem
            - --tls-key=/tls/$(POD).key
            {{- end }}
            {{- if $backup.keySecret }}
            - --backup-key-file=/backup-key/backup.key
            {{- end }}
            {{- if $encryption.keySecret }}
            - --encryption-key-file=/encryption-key/master.key
            {{- end }}
            {{- if $ask.keySecret }}
            - --ask-key-file=/ask-key/ask.key
            {{- end }}
            {{- range $key, $value := $settings }}
            - {{ printf "--%s=%s" $key (kindIs "string" $value | ternary $value (toJson $value)) | quote }}
            {{- end }}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          {{- with concat (list $backup.credentialsSecret) (.Values.envSecrets | default list) | compact }}
          envFrom:
            {{- range . }}
            - secretRef: {name: {{ . | quote }}}
            {{- end }}
          {{- end }}
          ports:
            - {name: client, containerPort: 7400}
            - {name: peer, containerPort: 7401}
            - {name: http, containerPort: 7402}
            {{- if .Values.mongo }}
            - {name: mongo, containerPort: 27017}
            {{- end }}
          livenessProbe:
            httpGet: {path: /healthz, port: http{{ if .Values.tls }}, scheme: HTTPS{{ end }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http{{ if .Values.tls }}, scheme: HTTPS{{ end }}}
            periodSeconds: 2
            timeoutSeconds: 5
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            {{- if $backup.keySecret }}
            - {name: backup-key, mountPath: /backup-key, readOnly: true}
            {{- end }}
            {{- if $encryption.keySecret }}
            - {name: encryption-key, mountPath: /encryption-key, readOnly: true}
            {{- end }}
            {{- if $ask.keySecret }}
            - {name: ask-key, mountPath: /ask-key, readOnly: true}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
            {{- if $backup.volumeClaim }}
            - {name: backup, mountPath: /backup}
            {{- end }}
            {{- if .Values.tls }}
            - {name: tls, mountPath: /tls, readOnly: true}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
      {{- with $backup.keySecret }}
        - name: backup-key
          secret: {secretName: {{ . | quote }}, defaultMode: 0440}
      {{- end }}
      {{- with $encryption.keySecret }}
        - name: encryption-key
          secret: {secretName: {{ . | quote }}, defaultMode: 0440}
      {{- end }}
      {{- with $ask.keySecret }}
        - name: ask-key
          secret: {secretName: {{ . | quote }}, defaultMode: 0440}
      {{- end }}
      {{- range .Values.extraVolumes }}
        - {{ toJson . }}
      {{- end }}
      {{- with $backup.volumeClaim }}
        - name: backup
          persistentVolumeClaim: {claimName: {{ . | quote }}}
      {{- end }}
      {{- if .Values.tls }}
        - name: tls
          secret: {secretName: {{ .Values.tls | quote }}, defaultMode: 0440}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.class }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
