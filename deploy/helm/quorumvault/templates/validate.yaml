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
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 240
  template:
    spec:
      restartPolicy: Never
      {{- include "quorumvault.pod" . | nindent 6 }}
        - {name: config, configMap: {name: {{ .Release.Name }}-validate}}
      containers:
        - name: validate
          command: [env, QUORUMVAULT_CLUSTER_FILE=/etc/quorumvault/config/cluster.json]
          args: [quorumvault, config, validate, --strict, --config, /etc/quorumvault/config/node.toml]
          resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 256Mi}}
          {{- include "quorumvault.container" . | nindent 10 }}
