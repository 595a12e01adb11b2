{{/*
Refuses a change that the installed node cannot follow, before anything is changed. The validation Job
cannot see these, because the volumes belong to the running pod. `helm template` skips this check.
*/}}
{{- define "quorumvault.checkChanges" -}}
{{- $name := include "quorumvault.statefulSet" . }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- $claims := .spec.volumeClaimTemplates }}
  {{- $data := (first $claims).spec }}
  {{- $old := $data.resources.requests.storage }}
  {{- $new := $.Values.persistence.size }}
  {{- $growth := sub (include "quorumvault.gib" $new) (include "quorumvault.gib" $old) }}
  {{- if lt $growth 0 }}
    {{- fail (printf "a volume cannot shrink: set persistence.size back to %s" $old) }}
  {{- else if gt $growth 0 }}
    {{- $kubectl := print "kubectl -n " $.Release.Namespace }}
    {{- $grow := printf `%s patch pvc data-%s-0 -p '{"spec":{"resources":{"requests":{"storage":"%s"}}}}'` $kubectl $name $new }}
    {{- $release := printf "%s delete statefulset %s --cascade=orphan" $kubectl $name }}
    {{- fail (printf "Helm cannot grow the volume from %s to %s. Run this, and then upgrade again:\n  %s &&\n  %s" $old $new $grow $release) }}
  {{- end }}
  {{- $class := $data.storageClassName | default "" }}
  {{- if or (ne $class $.Values.persistence.storageClass) (ne (eq (len $claims) 2) (eq (include "quorumvault.softhsm" $) "true")) }}
    {{- fail "persistence.storageClass and hsm.softhsm cannot change for a node: set them back, or replace the node" }}
  {{- end }}

  {{- $toml := dig "data" "node.toml" "" (lookup "v1" "ConfigMap" $.Release.Namespace $.Release.Name) }}
  {{- $label := regexFind "(?m)^token_label = .*" $toml | trimPrefix "token_label = " }}
  {{- if and $label (not $.Values.maintenance) (ne $label (include "quorumvault.tokenLabel" $ | toJson)) }}
    {{- fail (printf "the node's token has the label %s: set hsm.tokenLabel back. For another token, add --set maintenance=true, and check it with 'quorumvault-local doctor'" $label) }}
  {{- end }}
{{- end }}
{{- end }}
