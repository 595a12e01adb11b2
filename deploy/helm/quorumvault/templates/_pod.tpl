{{/* The parts that all pods share. In those that end with a list, the pod's own entries follow. */}}

{{/* Takes the root, and the pod's own labels and annotations in YAML. */}}
{{- define "quorumvault.podMetadata" -}}
{{- $values := (first .).Values }}
{{- range list "app.kubernetes.io/name" "app.kubernetes.io/instance" }}
  {{- if hasKey ($values.podLabels | default dict) . }}
    {{- fail (printf "podLabels has %s, by which the chart finds its pods: choose another label" .) }}
  {{- end }}
{{- end -}}
labels: {{ merge (index . 1 | fromYaml) ($values.podLabels | default dict) | toJson }}
annotations: {{ merge (index . 2 | fromYaml) ($values.podAnnotations | default dict) | toJson }}
{{- end }}

{{- define "quorumvault.serviceAccount" -}}
{{- with .Values.serviceAccount }}{{ .name | default (ternary $.Release.Name "" (.create | default false)) }}{{ end }}
{{- end }}

{{- define "quorumvault.pod" -}}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- $given := dict "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001 }}
{{- if hasKey .Values "podSecurityContext" }}
  {{- $given = .Values.podSecurityContext }}
{{- end }}
{{- range $key, $value := $given }}
  {{- if not (kindIs "invalid" $value) }}
    {{- $_ := set $context $key $value }}
  {{- end }}
{{- end -}}
automountServiceAccountToken: false
# A node would read the variables of a Service named quorumvault-* as settings.
enableServiceLinks: false
securityContext: {{ toJson $context }}
{{ pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" | toYaml }}
{{- end }}

{{- define "quorumvault.container" -}}
image: {{ required "image is empty: push the image of deploy/image/build.sh, and set REPOSITORY:TAG" .Values.image | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* The volumes of the node and of the validation. Takes the root, and whether Secrets may be missing. */}}
{{- define "quorumvault.nodeVolumes" -}}
{{- $values := (first .).Values -}}
volumes:
  - {name: tmp, emptyDir: {medium: Memory, sizeLimit: 16Mi}}
  - {name: tls, secret: {secretName: {{ $values.secrets.tls | quote }}, defaultMode: 0440, optional: {{ last . }}}}
  - {name: pin, secret: {secretName: {{ $values.secrets.pin | quote }}, defaultMode: 0440, optional: {{ last . }}}}
  {{- range $values.extraVolumes }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{- define "quorumvault.nodeContainer" -}}
{{ include "quorumvault.container" . }}
env:
  - {name: QUORUMVAULT_LOCAL_CONFIG, value: /etc/quorumvault/config/node.toml}
  - {name: QUORUMVAULT_LOCAL_PACKAGE, value: /etc/quorumvault/provision/package}
  - {name: QUORUMVAULT_LOCAL_SO_PIN_FILE, value: /etc/quorumvault/provision/so-pin}
  - {name: XDG_STATE_HOME, value: /var/lib/quorumvault/state} # for the host key of the backups' SFTP server
  {{- range .Values.extraEnv }}
  - {{ toJson . }}
  {{- end }}
volumeMounts:
  - {name: tmp, mountPath: /tmp}
  - {name: config, mountPath: /etc/quorumvault/config, readOnly: true}
  # Without subPath, so that a renewed Secret reaches the running pod.
  - {name: tls, mountPath: /etc/quorumvault/tls, readOnly: true}
  - {name: pin, mountPath: /etc/quorumvault/pin, readOnly: true}
  {{- range .Values.extraVolumeMounts }}
  - {{ toJson . }}
  {{- end }}
{{- end }}
