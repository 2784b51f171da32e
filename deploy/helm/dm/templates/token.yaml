{{- with $name := include "dm.tokenSecret" . }}
{{- $stored := lookup "v1" "Secret" $.Release.Namespace $name }}
{{- /* Running pods without a credential could not reach the restarted ones, and the rollout would stop halfway. */}}
{{- if and $.Release.IsUpgrade (not $stored) (not $.Values.clusterTokenSecret) }}
{{- if $.Values.adminTokenSecret }}
{{- fail "the members of this release have no credential; set clusterTokenSecret (DM_CLUSTER_TOKEN), see Upgrading in CHANGELOG.md" }}
{{- else if not $.Values.trustedNetwork }}
{{- fail "this release has no credentials; upgrade with --set trustedNetwork=true (DM_TRUSTED_NETWORK), and then again with --set trustedNetwork=false" }}
{{- end }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  annotations:
    helm.sh/resource-policy: keep
  {{- include "dm.metadata" (dict "root" $ "suffix" "token") | nindent 2 }}
data:
  token: {{ dig "data" "token" (randAlphaNum 48 | b64enc) $stored }}
{{- end }}
