{{- if (.Values.backup).enabled }}
{{- $labels := include "quorumvault.labelsOf" (list . "backup") }}
{{- $backup := .Values.backup }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-backup
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: 1
  strategy: {type: Recreate} # one service for each storage
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata: {{- include "quorumvault.podMetadata" (list . $labels "{}") | nindent 6 }}
    spec:
      serviceAccountName: {{ include "quorumvault.serviceAccount" . | quote }}
      {{- include "quorumvault.pod" . | nindent 6 }}
      volumes:
        - {name: tmp, emptyDir: {}} # on a disk, because it holds a sealed shard
        - name: operator
          secret:
            secretName: {{ $backup.secret | quote }}
            defaultMode: 0440
            # As in the cluster directory, because the connection file has relative paths.
            items:
              - {key: ca.pem, path: ca.pem}
              {{- range list "connection.json" "cert.pem" "key.pem" }}
              - {key: {{ . }}, path: operator/{{ . }}}
              {{- end }}
        {{- with $backup.storageSecret }}
        - {name: storage, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
        {{- range $backup.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
      containers:
        - name: backup
          {{- $url := required "backup.url is empty: set it to the storage for the vault's backups" $backup.url }}
          {{- if not (regexMatch "^(/|[a-z0-9]+://)" $url) }}
            {{- fail "backup.url is neither a URL nor an absolute path: correct it" }}
          {{- end }}
          command: [tini, "--", quorumvault, cluster, backup, {{ toJson $url }}, --service]
          args: {{ $backup.options | default list | toJson }}
          workingDir: {{ if $backup.storageSecret }}/etc/quorumvault/storage{{ else }}/tmp{{ end }}
          env:
            - {name: QUORUMVAULT_CONNECTION, value: /etc/quorumvault/vault/operator/connection.json}
            {{- range $backup.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          resources: {{ toJson $backup.resources }}
          {{- include "quorumvault.container" . | nindent 10 }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: operator, mountPath: /etc/quorumvault/vault, readOnly: true}
            {{- if $backup.storageSecret }}
            - {name: storage, mountPath: /etc/quorumvault/storage, readOnly: true}
            {{- end }}
            {{- range $backup.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
{{- end }}
