{{- if include "quorumvault.hasNode" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name | quote }}
  labels: {{- include "quorumvault.labels" . | nindent 4 }}
data: {{- include "quorumvault.files" . | nindent 2 }}
{{- end }}
