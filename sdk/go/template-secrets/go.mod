module secrets-template

go 1.27

require nomad v1.0.0

replace nomad => /usr/share/nomad/sdk/go
