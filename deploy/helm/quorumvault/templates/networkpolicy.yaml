{{- if (.Values.networkPolicy).enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name | quote }}
  labels: {{- include "quorumvault.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/instance: {{ .Release.Name | quote }}}
    matchExpressions:
      - {key: app.kubernetes.io/name, operator: In, values: [quorumvault, quorumvault-probe]}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 8443}, {port: 7443}, {port: 9443}]
    {{- /* A rule with an empty `from` would admit everybody. */}}
    {{- with .Values.networkPolicy.opsFrom }}
    - ports: [{port: 9090}, {port: 9091}]
      from: {{ toJson . }}
    {{- end }}
{{- end }}
