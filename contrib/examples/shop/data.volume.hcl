# The data of the shop: a folder on one machine, which stays until you delete the volume.
name      = "shop-data"
type      = "host"
plugin_id = "mkdir"

parameters {
  uid  = "999" # the user of the database
  gid  = "999"
  mode = "0700"
}

capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}
