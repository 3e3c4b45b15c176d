{{- /* The checks that values.schema.json cannot make, or cannot explain. */}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" .Release.Name) }}
{{- fail "invalid release name: use up to 52 characters of a-z 0-9 -, beginning with a letter" }}
{{- end }}
{{- if and (hasSuffix "Mi" .Values.memory) (lt (atoi (trimSuffix "Mi" .Values.memory)) 512) }}
{{- fail "too little memory: a node needs at least 512Mi" }}
{{- end }}
{{- if and .Values.join (not .Values.region) }}
{{- fail "`join` needs `region`: set the region of this release" }}
{{- end }}
{{- $own := list "name" "data-dir" "tls-dir" "region" "peer" "advertise" "join" "http" "https" }}
{{- $own = concat $own (list "redis" "redis-require-tls" "require-token" "allow-unauthenticated-http") }}
{{- range $option, $_ := .Values.options }}
{{- if has $option $own }}
{{- fail (printf "cannot set options.%s: the chart sets that option, see values.yaml" $option) }}
{{- end }}
{{- end }}
