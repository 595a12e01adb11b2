{{- if and (include "quorumvault.hasNode" .) .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name | quote }}
  labels: {{ merge (include "quorumvault.labels" . | fromYaml) .Values.serviceMonitor.labels | toJson }}
spec:
  selector:
    matchLabels: {{- include "quorumvault.labels" . | nindent 6 }}
      app.kubernetes.io/component: node
  endpoints:
    - port: ops
      interval: 5s
      scrapeTimeout: 4s
      # The labels that deploy/prometheus/rules.yml and the dashboards use.
      relabelings:
        - {targetLabel: job, replacement: quorumvault}
        - {targetLabel: node, replacement: {{ .Values.nodeId | int64 | quote }}}
        - {targetLabel: dc, replacement: {{ (include "quorumvault.entry" . | fromJson).dc | replace "$" "$$" | toJson }}}
{{- end }}
