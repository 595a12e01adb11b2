{{/* This node's entry in the cluster file, as JSON. */}}
{{- define "quorumvault.entry" -}}
{{- $nodes := (.Values.clusterFile | trimPrefix "\ufeff" | fromJson).nodes }}
{{- if not $nodes }}
  {{- fail "clusterFile is not a cluster file in UTF-8: add --set-file clusterFile=DIR/cluster.json" }}
{{- end }}
{{- $byId := dict }}
{{- range $nodes }}
  {{- $_ := set $byId (.id | int64 | toString) . }}
{{- end }}
{{- $id := .Values.nodeId | int64 | toString }}
{{- if not (hasKey $byId $id) }}
  {{- fail (printf "nodeId %s is not in clusterFile: set one of %s" $id (keys $byId | sortAlpha | join ", ")) }}
{{- end }}
{{- get $byId $id | toJson }}
{{- end }}

{{- define "quorumvault.tokenLabel" -}}
{{ .Values.hsm.tokenLabel | default (printf "seat-%v" (include "quorumvault.entry" . | fromJson).seat) }}
{{- end }}

{{/* The name has the id, so that a replacement gets new volumes. */}}
{{- define "quorumvault.statefulSet" -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" .Release.Name) }}
  {{- fail "the release name also names Services: use up to 40 letters, digits and hyphens, a letter first" }}
{{- end -}}
{{ .Release.Name }}-node-{{ .Values.nodeId | int64 }}
{{- end }}

{{- define "quorumvault.labels" -}}
app.kubernetes.io/name: quorumvault
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* What the pods of the node and of the validation share; their own volumes follow. */}}
{{- define "quorumvault.pod" -}}
automountServiceAccountToken: false
# A node would read the variables of a Service named quorumvault-* as settings.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{ pick .Values "imagePullSecrets" "nodeSelector" "tolerations" | toYaml }}
volumes:
  - {name: tmp, emptyDir: {medium: Memory, sizeLimit: 16Mi}}
  - {name: tls, secret: {secretName: {{ .Values.secrets.tls | quote }}, defaultMode: 0440}}
  - {name: pin, secret: {secretName: {{ .Values.secrets.pin | quote }}, defaultMode: 0440}}
  {{- range .Values.extraVolumes }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{/* The same for their containers; their own mounts follow. */}}
{{- define "quorumvault.container" -}}
image: {{ required "image is empty: push the image of deploy/image/build.sh, and set REPOSITORY:TAG" .Values.image | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
terminationMessagePolicy: FallbackToLogsOnError
env: {{ toJson .Values.extraEnv }}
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
