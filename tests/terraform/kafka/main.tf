terraform {
  required_providers {
    kafka = {
      source = "Mongey/kafka"
    }
  }
}

variable "address" { type = string }
variable "login" {
  type    = list(string)
  default = null
}
variable "topics" {
  type    = map(object({ partitions = number, replicas = number, config = map(string) }))
  default = {}
}
variable "acls" {
  type    = map(list(string))
  default = {}
}
variable "quotas" {
  type    = map(map(number))
  default = {}
}

provider "kafka" {
  bootstrap_servers = [var.address]
  tls_enabled       = var.login != null
  ca_cert           = var.login == null ? null : file("tls/ca.pem")
  sasl_mechanism    = "scram-sha512"
  sasl_username     = try(var.login[0], null)
  sasl_password     = try(var.login[1], null)
}

resource "kafka_topic" "all" {
  for_each           = var.topics
  name               = each.key
  partitions         = each.value.partitions
  replication_factor = each.value.replicas
  config             = each.value.config
}

resource "kafka_acl" "all" {
  for_each            = var.acls
  resource_type       = each.value[0]
  resource_name       = each.value[1]
  acl_operation       = each.value[2]
  acl_principal       = "User:shop"
  acl_host            = "*"
  acl_permission_type = "Allow"
}

resource "kafka_quota" "all" {
  for_each    = var.quotas
  entity_type = "user"
  entity_name = each.key
  config      = each.value
}
