{{- if include "quorumvault.hasNode" . }}
# The new image checks the new configuration before the running node is stopped.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-validate
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-1"
data: {{- include "quorumvault.files" . | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-validate
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 240
  template:
    metadata:
      {{- include "quorumvault.podMetadata" (list . (include "quorumvault.labelsOf" (list . "validate")) "{}") | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- if not (.Values.serviceAccount).create }}{{/* Helm creates that account only after this Job. */}}
      serviceAccountName: {{ include "quorumvault.serviceAccount" . | quote }}
      {{- end }}
      {{- include "quorumvault.pod" . | nindent 6 }}
      {{- /* With a required Secret missing, the pod would wait, and nothing would name the Secret. */}}
      {{- include "quorumvault.nodeVolumes" (list . true) | nindent 6 }}
        - {name: config, configMap: {name: {{ .Release.Name }}-validate}}
      containers:
        - name: validate
          workingDir: /tmp
          command:
            - sh
            - -euc
            - |
              need() { [ -e "$1" ] || { echo "$1 is missing: $2" >&2; exit 2; }; }
              need /etc/quorumvault/pin/pin "create the Secret {{ .Values.secrets.pin }} with the key pin"
              {{- range include "quorumvault.tlsPaths" . | fromYaml }}
              need {{ replace "'" "'\\''" . | squote }} "put it into the Secret {{ $.Values.secrets.tls }}, or correct tlsFiles"
              {{- end }}
              {{- if not .Values.maintenance }}
              need {{ replace "'" "'\\''" .Values.hsm.module | squote }} "add it to the image, or correct hsm.module"
              {{- end }}
              QUORUMVAULT_CLUSTER_FILE=/etc/quorumvault/config/cluster.json exec "$@"
            - validate
          args: [quorumvault, config, validate, --strict, --config, /etc/quorumvault/config/node.toml]
          resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 256Mi}}
          {{- include "quorumvault.nodeContainer" . | nindent 10 }}
{{- end }}
