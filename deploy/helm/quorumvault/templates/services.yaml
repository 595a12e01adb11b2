{{- if include "quorumvault.hasNode" . }}
{{- $entry := include "quorumvault.entry" . | fromJson }}
{{- range $kind, $service := dict "node" .Values.service "client" .Values.clientService }}
{{- $all := eq $kind "node" }}
{{- if or $all $service.enabled }}
{{- if and $all (eq $service.type "LoadBalancer") (not $service.loadBalancerSourceRanges) }}
  {{- fail "service would publish the ops listener, which has no authentication: set service.loadBalancerSourceRanges" }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: "{{ $.Release.Name }}{{ ternary "" "-client" $all }}"
  labels: {{- include "quorumvault.labels" $ | nindent 4 }}
    app.kubernetes.io/component: {{ $kind }}
  annotations: {{ toJson $service.annotations }}
spec:
  type: {{ $service.type }}
  {{- range $key := list "loadBalancerSourceRanges" "loadBalancerClass" "externalTrafficPolicy" }}
  {{- with get $service $key }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  {{- if $.Values.ipv6 }}
  ipFamilyPolicy: PreferDualStack
  {{- end }}
  # A node becomes ready only after its peers reach it, and clients choose among the nodes themselves.
  publishNotReadyAddresses: true
  selector: {{- include "quorumvault.labels" $ | nindent 4 }}
  ports:
    {{- range ternary (list "client" "peer" "admin" "ops") (list "client") $all }}
    - {name: {{ . }}, port: {{ get $entry . | splitList ":" | last | atoi }}, targetPort: {{ . }}}
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
