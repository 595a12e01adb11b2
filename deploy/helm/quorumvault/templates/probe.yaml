{{- if (.Values.probe).enabled }}
{{- $labels := include "quorumvault.labelsOf" (list . "probe") }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-probe
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: 1
  strategy: {type: Recreate} # two probes with one --account would disturb each other
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata: {{- include "quorumvault.podMetadata" (list . $labels "{}") | nindent 6 }}
    spec:
      serviceAccountName: {{ include "quorumvault.serviceAccount" . | quote }}
      {{- include "quorumvault.pod" . | nindent 6 }}
      volumes:
        - {name: tmp, emptyDir: {medium: Memory, sizeLimit: 16Mi}}
        - name: probe
          secret:
            secretName: {{ .Values.probe.secret | quote }}
            defaultMode: 0440
            # As in the cluster directory, because the connection file has relative paths.
            items:
              - {key: ca.pem, path: ca.pem}
              - {key: probe.key, path: probe.key}
              - {key: connection.json, path: operator/connection.json}
        {{- with .Values.probe.signInSecret }}
        - {name: sign-in, secret: {secretName: {{ quote . }}, defaultMode: 0550}}
        {{- end }}
      containers:
        - name: probe
          command: [tini, "--", quorumvault, probe, --connection, operator/connection.json, --key, probe.key]
          {{- $listen := list "--listen" (print (include "quorumvault.anyAddress" .) ":9091") }}
          args: {{ concat $listen (.Values.probe.options | default list) | toJson }}
          workingDir: /etc/quorumvault/vault
          ports: [{name: metrics, containerPort: 9091}]
          readinessProbe: {httpGet: {path: /metrics, port: metrics}, timeoutSeconds: 5}
          resources: {{ toJson .Values.probe.resources }}
          {{- include "quorumvault.container" . | nindent 10 }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: probe, mountPath: /etc/quorumvault/vault, readOnly: true}
            {{- if .Values.probe.signInSecret }}
            - {name: sign-in, mountPath: /etc/quorumvault/sign-in, readOnly: true}
            {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-probe
  labels: {{- $labels | nindent 4 }}
spec:
  {{- if .Values.ipv6 }}
  ipFamilyPolicy: PreferDualStack
  {{- end }}
  selector: {{- $labels | nindent 4 }}
  ports: [{name: metrics, port: 9091, targetPort: metrics}]
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}-probe
  labels: {{ merge (fromYaml $labels) .Values.serviceMonitor.labels | toJson }}
spec:
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  endpoints:
    - port: metrics
      interval: 5s
      scrapeTimeout: 4s
      # The job that deploy/prometheus/rules.yml uses.
      relabelings: [{targetLabel: job, replacement: quorumvault-probe}]
{{- end }}
{{- end }}
