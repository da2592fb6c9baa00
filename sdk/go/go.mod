module nomad

go 1.27
