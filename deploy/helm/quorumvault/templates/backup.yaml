{{- if (.Values.backup).enabled }}
{{- $labels := include "quorumvault.labelsOf" (list . "backup") }}
{{- $backup := .Values.backup }}
{{- $annotations := dict }}
{{- if $backup.knownHosts }}
{{- $annotations = dict "checksum/known-hosts" (sha256sum $backup.knownHosts) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-backup
  labels: {{- $labels | nindent 4 }}
data: {{ dict "ssh_known_hosts" $backup.knownHosts | toJson }}
---
{{- else if regexMatch "^(sftp|ssh)://" ($backup.url | default "") }}
  {{- /* The pod could not save a host key, so it would send no password, and make no backups. */}}
  {{- $inUrl := regexMatch "^[a-z]+://[^/]*:[^/]*@" $backup.url }}
  {{- $inOptions := regexMatch `(?i)password:?=|_password"` (toJson (list $backup.options $backup.extraEnv)) }}
  {{- $own := toJson (list $backup.extraVolumeMounts $backup.extraEnv) }}
  {{- $hasPlace := regexMatch `"mountPath":"/etc/ssh(/|/ssh_known_hosts)?"|"name":"(XDG_STATE_)?HOME"` $own }}
  {{- if and (or $inUrl $inOptions) (not $hasPlace) }}
    {{- fail "backup.knownHosts is empty, and an SFTP password is sent only to a known server: set it to the output of 'ssh-keyscan -p PORT HOST', once the server's administrator has confirmed those keys" }}
  {{- end }}
{{- end }}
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
    metadata: {{- include "quorumvault.podMetadata" (list . $labels (toJson $annotations)) | nindent 6 }}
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
        {{- if $backup.knownHosts }}
        - {name: known-hosts, configMap: {name: {{ .Release.Name }}-backup}}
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
            {{- if $backup.knownHosts }}
            - {name: known-hosts, mountPath: /etc/ssh/ssh_known_hosts, subPath: ssh_known_hosts, readOnly: true}
            {{- end }}
            {{- range $backup.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
{{- end }}
