{{ range nomadService "shop-db" -}}
DB_HOST={{ .Address }}
DB_PORT={{ .Port }}
{{ end -}}
DB_PASSWORD={{ with nomadVar (print "nomad/jobs/" (or (env "NOMAD_JOB_PARENT_ID") (env "NOMAD_JOB_ID"))) }}{{ .password.Value | toJSON }}{{ end }}
