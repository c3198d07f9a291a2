/* Refuses the Kafka requests that would change the log or the topic. Each receives the error that
 * a broker returns to a principal without the permission, which clients do not retry. */
#include "gateway/kafka/handlers.h"

#define READ_ONLY "Quipu's Kafka port is read-only"
#define ELEMENTS_MAX INT32_MAX /* the size of the request limits the arrays that are skipped */

/* Copies the name of a topic to the response. */
static void echo_topic(struct kafka_request *r)
{
	kafka_put_str(&r->out, kafka_get_string(&r->in));
}

/* Skips an array whose elements consist of `fixed` bytes and an array of broker IDs. */
static void skip_assignments(struct cursor *in, size_t fixed)
{
	for (int32_t n = kafka_get_count(in, ELEMENTS_MAX); n > 0 && !in->bad; n--) {
		int32_t brokers;

		cursor_bytes(in, fixed);
		brokers = kafka_get_count(in, ELEMENTS_MAX);
		cursor_bytes(in, brokers > 0 ? 4 * (size_t)brokers : 0);
	}
}

/* Skips an array of settings, each with `fixed` bytes between its name and its value. */
static void skip_configs(struct cursor *in, size_t fixed)
{
	for (int32_t n = kafka_get_count(in, ELEMENTS_MAX); n > 0 && !in->bad; n--) {
		kafka_get_string(in);
		cursor_bytes(in, fixed);
		kafka_get_nullable_string(in);
	}
}

/* Calls refuse() for each partition of each topic, after copying its index. */
static void refuse_partitions(struct kafka_request *r, kafka_handler *refuse)
{
	int32_t allowed = KAFKA_PARTITIONS_MAX;

	for (int32_t topics = kafka_echo_count(r, KAFKA_TOPICS_MAX); topics > 0; topics--) {
		echo_topic(r);
		for (int32_t n = kafka_echo_count(r, allowed); n > 0; n--, allowed--) {
			kafka_put_i32(&r->out, kafka_get_i32(&r->in));
			refuse(r);
		}
	}
}

/* Responds after skipping the last `n` bytes of the request: timeout_ms and validate_only. */
static void finish(struct kafka_request *r, size_t n)
{
	cursor_bytes(&r->in, n);
	if (kafka_decoded(r))
		kafka_respond(r);
}

static void refuse_records(struct kafka_request *r)
{
	kafka_get_bytes(&r->in);
	kafka_put_i16(&r->out, KAFKA_TOPIC_AUTHORIZATION_FAILED);
	kafka_put_i64(&r->out, -1); /* base_offset */
	if (r->version >= 2)
		kafka_put_i64(&r->out, -1); /* log_append_time_ms */
	if (r->version >= 5)
		kafka_put_i64(&r->out, -1); /* log_start_offset */
	if (r->version >= 8) {
		kafka_put_i32(&r->out, 0); /* record_errors */
		kafka_put_string(&r->out, READ_ONLY);
	}
}

void kafka_produce(struct kafka_request *r)
{
	int acks;

	if (r->version >= 3)
		kafka_get_nullable_string(&r->in); /* transactional_id */
	acks = kafka_get_i16(&r->in);
	kafka_get_i32(&r->in); /* timeout_ms */
	refuse_partitions(r, refuse_records);
	if (r->version >= 1)
		kafka_put_i32(&r->out, 0); /* throttle_time_ms */
	/* With acks=0 there is no response, and a broker reports an error by disconnecting. */
	if (acks)
		finish(r, 0);
	else
		kafka_reject(r, "read_only");
}

void kafka_init_producer_id(struct kafka_request *r)
{
	bool transactional = kafka_get_nullable_string(&r->in).p != NULL;

	kafka_put_i32(&r->out, 0); /* throttle_time_ms */
	kafka_put_i16(&r->out, transactional ? KAFKA_TRANSACTIONAL_ID_AUTHORIZATION_FAILED :
					       KAFKA_CLUSTER_AUTHORIZATION_FAILED);
	kafka_put_i64(&r->out, -1); /* producer_id */
	kafka_put_i16(&r->out, -1); /* producer_epoch */
	finish(r, 4);
}

void kafka_create_topics(struct kafka_request *r)
{
	kafka_put_i32(&r->out, 0); /* throttle_time_ms */
	for (int32_t n = kafka_echo_count(r, KAFKA_TOPICS_MAX); n > 0; n--) {
		echo_topic(r);
		cursor_bytes(&r->in, 6); /* num_partitions and replication_factor */
		skip_assignments(&r->in, 4);
		skip_configs(&r->in, 0);
		kafka_put_i16(&r->out, KAFKA_TOPIC_AUTHORIZATION_FAILED);
		kafka_put_string(&r->out, READ_ONLY);
	}
	finish(r, 5);
}

void kafka_delete_topics(struct kafka_request *r)
{
	kafka_put_i32(&r->out, 0); /* throttle_time_ms */
	for (int32_t n = kafka_echo_count(r, KAFKA_TOPICS_MAX); n > 0; n--) {
		echo_topic(r);
		kafka_put_i16(&r->out, KAFKA_TOPIC_AUTHORIZATION_FAILED);
	}
	finish(r, 4);
}

static void refuse_deletion(struct kafka_request *r)
{
	kafka_get_i64(&r->in);	    /* offset */
	kafka_put_i64(&r->out, -1); /* low_watermark */
	kafka_put_i16(&r->out, KAFKA_TOPIC_AUTHORIZATION_FAILED);
}

void kafka_delete_records(struct kafka_request *r)
{
	kafka_put_i32(&r->out, 0); /* throttle_time_ms */
	refuse_partitions(r, refuse_deletion);
	finish(r, 4);
}

void kafka_create_partitions(struct kafka_request *r)
{
	kafka_put_i32(&r->out, 0); /* throttle_time_ms */
	for (int32_t n = kafka_echo_count(r, KAFKA_TOPICS_MAX); n > 0; n--) {
		echo_topic(r);
		kafka_get_i32(&r->in); /* count */
		skip_assignments(&r->in, 0);
		kafka_put_i16(&r->out, KAFKA_TOPIC_AUTHORIZATION_FAILED);
		kafka_put_string(&r->out, READ_ONLY);
	}
	finish(r, 5);
}

/* Also handles IncrementalAlterConfigs, whose settings have an operation. */
void kafka_alter_configs(struct kafka_request *r)
{
	kafka_put_i32(&r->out, 0); /* throttle_time_ms */
	for (int32_t n = kafka_echo_count(r, KAFKA_TOPICS_MAX); n > 0; n--) {
		int8_t type = kafka_get_i8(&r->in);

		kafka_put_i16(&r->out, type == KAFKA_RESOURCE_TOPIC ?
					       KAFKA_TOPIC_AUTHORIZATION_FAILED :
					       KAFKA_CLUSTER_AUTHORIZATION_FAILED);
		kafka_put_string(&r->out, READ_ONLY);
		kafka_put_i8(&r->out, type);
		echo_topic(r);
		skip_configs(&r->in, r->api == KAFKA_INCREMENTAL_ALTER_CONFIGS);
	}
	finish(r, 1);
}
