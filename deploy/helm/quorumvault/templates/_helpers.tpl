{{/*
`helm upgrade --reuse-values` also reuses the defaults of the older chart. So every template must work
without the values that release 0.3.0 lacks, which is why they are read as (.Values.a).b.
*/}}

{{/* Not empty if the release has a node. */}}
{{- define "quorumvault.hasNode" -}}
{{ if or (not .Values.node) .Values.node.enabled }}true{{ end }}
{{- end }}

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

{{/* Not empty for SoftHSM. A new site must choose, because an upgrade cannot change a node's volumes. */}}
{{- define "quorumvault.softhsm" -}}
{{- if kindIs "bool" .Values.hsm.softhsm }}
  {{- ternary "true" "" .Values.hsm.softhsm }}
{{- else if .Release.IsUpgrade -}}
  true
{{- else }}
  {{- fail "hsm.softhsm is not set: set it to false and hsm.module to your HSM's PKCS#11 library, or to true for a test or for a site that already has SoftHSM" }}
{{- end }}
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

{{/* What comes before `quorumvault-local` in a command. */}}
{{- define "quorumvault.prefix" -}}
kubectl -n {{ .Release.Namespace }} exec -it {{ include "quorumvault.statefulSet" . }}-0 --
{{- end }}

{{/* A size such as 20Gi or 1Ti, in GiB. */}}
{{- define "quorumvault.gib" -}}
{{ mul (regexFind "^[0-9]+" .) (ternary 1024 1 (hasSuffix "Ti" .)) }}
{{- end }}

{{- define "quorumvault.labels" -}}
app.kubernetes.io/name: quorumvault
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Takes the root and a name. The node's selectors must not match the backup service or the probe. */}}
{{- define "quorumvault.labelsOf" -}}
app.kubernetes.io/name: quorumvault-{{ last . }}
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
{{- end }}
