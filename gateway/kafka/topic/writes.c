/* Refuses the Kafka requests that would change the log, the topic or the cluster. Each receives the
 * error that a broker returns to a principal without the permission, which clients do not retry. */
#include "gateway/kafka/request.h"

#define READ_ONLY kafka_text("Quipu's Kafka port is read-only")
#define TOPIC_REFUSED .error_code = KAFKA_TOPIC_AUTHORIZATION_FAILED, .error_message = READ_ONLY
#define CLUSTER_REFUSED .error_code = KAFKA_CLUSTER_AUTHORIZATION_FAILED, .error_message = READ_ONLY

/* Responds with one item in the array `to` for each in `from`. Further arguments initialize that
 * item, and refer to the request's as `item`. */
#define REFUSE_EACH(r, to, from, ...)                                         \
	do {                                                                  \
		KAFKA_NEW(r, to, (from).n);                                   \
		for (int32_t i = 0; i < (to).n; i++) {                        \
			[[maybe_unused]] auto item = &(from).items[i];        \
                                                                              \
			(to).items[i] = (typeof(*(to).items)){ __VA_ARGS__ }; \
		}                                                             \
		kafka_respond(r);                                             \
	} while (0)

void kafka_produce(struct kafka_request *r)
{
	/* With acks=0 there is no response, and a broker reports an error by disconnecting. */
	if (!r->req.produce.acks) {
		kafka_reject(r, "read_only");
		return;
	}
	KAFKA_ECHO_PARTITIONS(r, r->res.produce.topics, r->req.produce.topics, TOPIC_REFUSED);
	kafka_respond(r);
}

void kafka_init_producer_id(struct kafka_request *r)
{
	r->res.init_producer_id.error_code = r->req.init_producer_id.transactional_id.p ?
						     KAFKA_TRANSACTIONAL_ID_AUTHORIZATION_FAILED :
						     KAFKA_CLUSTER_AUTHORIZATION_FAILED;
	kafka_respond(r);
}

void kafka_create_topics(struct kafka_request *r)
{
	REFUSE_EACH(r, r->res.create_topics.topics, r->req.create_topics.topics, item->name,
		    TOPIC_REFUSED);
}

void kafka_delete_topics(struct kafka_request *r)
{
	REFUSE_EACH(r, r->res.delete_topics.topics, r->req.delete_topics.topics, item->name,
		    item->id, TOPIC_REFUSED);
}

void kafka_delete_records(struct kafka_request *r)
{
	KAFKA_ECHO_PARTITIONS(r, r->res.delete_records.topics, r->req.delete_records.topics,
			      .error_code = KAFKA_TOPIC_AUTHORIZATION_FAILED);
	kafka_respond(r);
}

void kafka_create_partitions(struct kafka_request *r)
{
	REFUSE_EACH(r, r->res.create_partitions.results, r->req.create_partitions.topics,
		    item->name, TOPIC_REFUSED);
}

static int16_t resource_error(int8_t type)
{
	return type == KAFKA_RESOURCE_TOPIC ? KAFKA_TOPIC_AUTHORIZATION_FAILED :
					      KAFKA_CLUSTER_AUTHORIZATION_FAILED;
}

void kafka_alter_configs(struct kafka_request *r)
{
	REFUSE_EACH(r, r->res.alter_configs.results, r->req.alter_configs.resources,
		    resource_error(item->type), READ_ONLY, item->type, item->name);
}

void kafka_incremental_alter_configs(struct kafka_request *r)
{
	REFUSE_EACH(r, r->res.incremental_alter_configs.results,
		    r->req.incremental_alter_configs.resources, resource_error(item->type),
		    READ_ONLY, item->type, item->name);
}

void kafka_elect_leaders(struct kafka_request *r)
{
	r->res.elect_leaders.error_code = KAFKA_CLUSTER_AUTHORIZATION_FAILED;
	KAFKA_ECHO_PARTITIONS(r, r->res.elect_leaders.topics, r->req.elect_leaders.topics,
			      CLUSTER_REFUSED);
	kafka_respond(r);
}

/* ---- ACLs and SCRAM users, for which Quipu has auditor credentials ------------------------ */

void kafka_describe_acls(struct kafka_request *r)
{
	r->res.describe_acls.error_code = KAFKA_SECURITY_DISABLED;
	r->res.describe_acls.error_message = kafka_text("Quipu has no ACLs");
	kafka_respond(r);
}

void kafka_create_acls(struct kafka_request *r)
{
	REFUSE_EACH(r, r->res.create_acls.results, r->req.create_acls.creations, CLUSTER_REFUSED);
}

void kafka_delete_acls(struct kafka_request *r)
{
	REFUSE_EACH(r, r->res.delete_acls.results, r->req.delete_acls.filters, CLUSTER_REFUSED);
}

/* An error for the whole request would crash librdkafka 2.14. */
void kafka_describe_scram_credentials(struct kafka_request *r)
{
	REFUSE_EACH(r, r->res.describe_scram_credentials.results,
		    r->req.describe_scram_credentials.users, item->name, KAFKA_RESOURCE_NOT_FOUND,
		    .error_message = kafka_text("Quipu has no SCRAM users"));
}

void kafka_alter_scram_credentials(struct kafka_request *r)
{
	auto deletions = r->req.alter_scram_credentials.deletions;
	auto upsertions = r->req.alter_scram_credentials.upsertions;
	auto result = KAFKA_NEW(r, r->res.alter_scram_credentials.results,
				deletions.n + upsertions.n);

	for (int32_t i = 0; i < deletions.n; i++)
		*result++ = (struct kafka_named_result){ deletions.items[i].name, CLUSTER_REFUSED };
	for (int32_t i = 0; i < upsertions.n; i++)
		*result++ = (struct kafka_named_result){ upsertions.items[i].name,
							 CLUSTER_REFUSED };
	kafka_respond(r);
}
