{{- if include "quorumvault.hasNode" . }}
{{- include "quorumvault.checkChanges" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "quorumvault.statefulSet" . }}
  labels: {{- include "quorumvault.labels" . | nindent 4 }}
spec:
  replicas: 1 # a seat has one node
  serviceName: {{ .Release.Name | quote }}
  podManagementPolicy: Parallel # with OrderedReady, a pod that is not ready blocks its own update
  selector:
    matchLabels: {{- include "quorumvault.labels" . | nindent 6 }}
  template:
    metadata:
      {{- $checksum := printf "checksum/config: %q" (include "quorumvault.files" . | sha256sum) }}
      {{- include "quorumvault.podMetadata" (list . (include "quorumvault.labels" .) $checksum) | nindent 6 }}
    spec:
      terminationGracePeriodSeconds: 30 # drain_s, and 16 s to hand over and close
      affinity: {{ toJson .Values.affinity }}
      serviceAccountName: {{ include "quorumvault.serviceAccount" . | quote }}
      {{- include "quorumvault.pod" . | nindent 6 }}
      {{- include "quorumvault.nodeVolumes" (list . false) | nindent 6 }}
        - {name: config, configMap: {name: {{ .Release.Name | quote }}}}
        {{- if .Values.maintenance }}
        - name: provision
          secret: {secretName: {{ .Values.secrets.provision | quote }}, defaultMode: 0440, optional: true}
        {{- end }}
      containers:
        - name: node
          # A node that has run saves newer cluster files itself, and must never go back to an older one.
          command:
            - tini
            - --
            - sh
            - -euc
            - |
              home=/var/lib/quorumvault
              if [ ! -e $home/data ]; then
                cp /etc/quorumvault/config/cluster.json $home && sync $home/cluster.json $home || exit
                if [ -e /etc/quorumvault/config/withdrawn.json ]; then
                  cp /etc/quorumvault/config/withdrawn.json $home && sync $home/withdrawn.json $home || exit
                fi
              fi
              {{- if and .Values.maintenance (include "quorumvault.softhsm" .) }}
              mkdir -p /var/lib/quorumvault-token/tokens
              {{- end }}
              exec "$@"
            - start
          {{- if .Values.maintenance }}
          args: [sleep, infinity]
          {{- else }}
          args: [quorumvault, node, run, --config, /etc/quorumvault/config/node.toml]
          {{- $gib := include "quorumvault.gib" .Values.persistence.size }}
          # A start checks the whole store, and may copy it: 30 minutes, and 50 s for each GiB.
          startupProbe: {httpGet: {path: /livez, port: ops}, periodSeconds: 5, timeoutSeconds: 3, failureThreshold: {{ add 360 (mul 10 $gib) }}}
          livenessProbe: {httpGet: {path: /livez, port: ops}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          {{- end }}
          {{- if or (not .Values.maintenance) .Values.probeInMaintenance }}
          readinessProbe: {httpGet: {path: /readyz, port: ops}, periodSeconds: 5, timeoutSeconds: 3}
          {{- end }}
          ports:
            - {name: client, containerPort: 8443}
            - {name: peer, containerPort: 7443}
            - {name: admin, containerPort: 9443}
            - {name: ops, containerPort: 9090}
          resources: {{ toJson .Values.resources }}
          {{- include "quorumvault.nodeContainer" . | nindent 10 }}
            - {name: data, mountPath: /var/lib/quorumvault}
            {{- if include "quorumvault.softhsm" . }}
            - {name: token, mountPath: /var/lib/quorumvault-token}
            {{- end }}
            {{- if .Values.maintenance }}
            - {name: provision, mountPath: /etc/quorumvault/provision, readOnly: true}
            {{- end }}
  volumeClaimTemplates:
    {{- range $name, $size := dict "data" .Values.persistence.size "token" "1Gi" }}
    {{- if or (eq $name "data") (include "quorumvault.softhsm" $) }}
    - metadata: {name: {{ $name }}}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ $size }}}}
        {{- with $.Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
    {{- end }}
    {{- end }}
{{- end }}
