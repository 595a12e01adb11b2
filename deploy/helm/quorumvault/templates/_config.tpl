{{- define "quorumvault.anyAddress" -}}
{{ if .Values.ipv6 }}[::]{{ else }}0.0.0.0{{ end }}
{{- end }}

{{- define "quorumvault.tlsPaths" -}}
{{- range $name := list "ca" "cert" "key" }}
{{- $file := get ($.Values.tlsFiles | default dict) $name | default (print $name ".pem") }}
{{ $name }}: {{ isAbs $file | ternary $file (print "/etc/quorumvault/tls/" $file) | toJson }}
{{- end }}
{{- end }}

{{- define "quorumvault.provision" -}}
quorumvault-local provision{{ if include "quorumvault.softhsm" . }} --init-token{{ end }}
{{- end }}

{{- define "quorumvault.nodeToml" -}}
{{- if not (contains "[[tenants]]" .Values.config) }}
  {{- fail "config has no [[tenants]]: add the issuer of your tokens (docs/apps/tokens.md)" }}
{{- end -}}
node_id = {{ .Values.nodeId | int64 }}
cluster_file = "/var/lib/quorumvault/cluster.json"
data_dir = "/var/lib/quorumvault/data"
self_check_address = "127.0.0.1:8443"
{{- if gt (int .Values.workers) 1 }}
workers = {{ int .Values.workers }}
{{- end }}

{{ .Values.config | trimPrefix "\ufeff" }}

[hsm]
module = {{ toJson .Values.hsm.module }}
token_label = {{ include "quorumvault.tokenLabel" . | toJson }}
pin_file = "/etc/quorumvault/pin/pin"

[tls]
{{- range $name, $path := include "quorumvault.tlsPaths" . | fromYaml }}
{{ $name }}_file = {{ toJson $path }}
{{- end }}

[listen]
client = "{{ include "quorumvault.anyAddress" . }}:8443"
peer = "{{ include "quorumvault.anyAddress" . }}:7443"
admin = "{{ include "quorumvault.anyAddress" . }}:9443"
ops = "{{ include "quorumvault.anyAddress" . }}:9090"
{{ end }}

{{/* The data of the ConfigMap. */}}
{{- define "quorumvault.files" -}}
{{- $own := dict
  "cluster.json" .Values.clusterFile
  "node.toml" (include "quorumvault.nodeToml" .)
}}
{{- range keys .Values.files }}
  {{- if hasKey $own . }}
    {{- fail (printf "files has %s, which the chart writes: choose another name" .) }}
  {{- end }}
{{- end }}
{{- merge $own .Values.files | toYaml }}
{{- end }}
