terraform {
  required_providers {
    aws = {
      source = "hashicorp/aws"
    }
  }
}

variable "endpoint" { type = string }
variable "key" { type = list(string) }
variable "encrypted" { type = bool }
variable "receives" { type = number }

# The provider contacts nothing but the node.
provider "aws" {
  region                      = "eu-west-1"
  access_key                  = var.key[0]
  secret_key                  = var.key[1]
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_region_validation      = true
  skip_requesting_account_id  = true

  endpoints {
    iam = var.endpoint
    sqs = var.endpoint
    sts = var.endpoint
  }
}

locals {
  # As in a configuration that was written for a real account.
  arn = "arn:aws:sqs:eu-west-1:123456789012"
}

resource "aws_sqs_queue" "failed" {
  name                      = "failed"
  message_retention_seconds = 1209600
  sqs_managed_sse_enabled   = var.encrypted
  redrive_allow_policy      = jsonencode({ redrivePermission = "byQueue", sourceQueueArns = ["${local.arn}:orders"] })
}

resource "aws_sqs_queue" "orders" {
  name                       = "orders"
  delay_seconds              = 1
  receive_wait_time_seconds  = 10
  visibility_timeout_seconds = 60
  redrive_policy             = jsonencode({ deadLetterTargetArn = "${local.arn}:${aws_sqs_queue.failed.name}", maxReceiveCount = var.receives })
  tags                       = { team = "shop" }
}

resource "aws_sqs_queue" "fifo" {
  for_each                    = toset(["payments", "failed"])
  name                        = "${each.key}.fifo"
  fifo_queue                  = true
  content_based_deduplication = true
  deduplication_scope         = "messageGroup"
  fifo_throughput_limit       = "perMessageGroupId"
}

resource "aws_sqs_queue_redrive_policy" "payments" {
  queue_url      = aws_sqs_queue.fifo["payments"].id
  redrive_policy = jsonencode({ deadLetterTargetArn = aws_sqs_queue.fifo["failed"].arn, maxReceiveCount = var.receives })
}

resource "aws_sqs_queue_redrive_allow_policy" "failed" {
  queue_url            = aws_sqs_queue.fifo["failed"].id
  redrive_allow_policy = jsonencode({ redrivePermission = "byQueue", sourceQueueArns = [aws_sqs_queue.fifo["payments"].arn] })
}
