{{- if and .Values.init .Release.IsInstall }}
{{- $name := .Release.Name }}
# Initializes the cluster once, and resumes if it is interrupted. It is not a hook: helm install --wait
# runs post-install hooks only when the pods are ready, and they become ready only through this job.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-init
  labels: {app: {{ $name }}-init}
spec:
  backoffLimit: 20
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels: {app: {{ $name }}-init}
    spec:
      restartPolicy: OnFailure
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
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: init
          image: {{ .Values.image | quote }}
          args:
            - cluster
            - init
            - --timeout=5m
            {{- $nodes := list }}
            {{- range $i := until (int .Values.nodes) }}
            {{- $nodes = append $nodes (printf "%s-%d.%s.%s.svc:7400" $name $i $name $.Release.Namespace) }}
            {{- end }}
            - --nodes={{ join "," $nodes }}
          {{- if .Values.tls }}
          env:
            - {name: IDB_TLS_CA, value: /tls/ca.pem}
            - {name: IDB_TLS_CERT, value: /tls/admin.pem}
            - {name: IDB_TLS_KEY, value: /tls/admin.key}
          volumeMounts:
            - {name: tls, mountPath: /tls, readOnly: true}
          {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      {{- if .Values.tls }}
      volumes:
        - name: tls
          secret: {secretName: {{ .Values.tls | quote }}, defaultMode: 0440}
      {{- end }}
{{- end }}
