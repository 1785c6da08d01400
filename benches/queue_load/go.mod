module pilgrimage/benches/queue_load

go 1.27.0

require (
	github.com/gomodule/redigo v1.9.3
	github.com/rabbitmq/amqp091-go v1.17.0
)
