/* Fuzzes the Kafka server on node 1 of a simulated cluster with two shards. The input is a script
 * of requests and raw bytes on several connections, new records, leadership transfers, revocations
 * and delays. Starting the cluster dominates the time of a run, so there is a second node only if
 * the input begins with the byte TWO_NODES.
 *
 * Each response must be one frame with the correlation ID of its request. A session without a
 * credential must receive no record, and no router call may outlive the server. */
#include "base/alloc.h"
#include "base/codec/big_endian.h"
#include "base/server/conf.h"
#include "consensus/placement/membership_change.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/transport/message_type.h"
#include "gateway/auth/auditor.h"
#include "gateway/kafka/brokers.h"
#include "gateway/kafka/server.h"
#include "services/audit/auditors.h"
#include "tests/lib/sim_cluster.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

#define NODES_MAX 2
#define TWO_NODES 0xff
#define SHARDS 2
#define CONNECTIONS 4
#define STEPS_MAX 200
#define DURATION_MAX_US 60000000
#define CREDENTIAL_MS 30000
#define PAYLOAD "a payload that only auditors may read"

/* The low two bits of a step's first byte select a connection, and the others one of these. */
enum step {
	STEP_AUTHENTICATE,
	STEP_REQUEST, /* API key u8, version u8, length u16, the bytes after the client ID */
	STEP_BYTES,   /* length u8, bytes */
	STEP_DISCONNECT,
	STEP_WAIT,     /* u8: the square root of the milliseconds */
	STEP_APPEND,   /* u8: the size of the record in units of 64 bytes */
	STEP_TRANSFER, /* u8: the shard and the node */
	STEP_REVOKE,
	STEP_ADDRESS, /* length u8, the body of a peer's KAFKA_ADDRESS_RESPONSE */
	STEP_KINDS,
};

struct connection {
	struct kafka_session *session;
	struct buf unsent;
	uint32_t requests, responses;
	bool raw; /* STEP_BYTES was used, so the correlation IDs are unknown */
};

struct script {
	struct sim_cluster cluster;
	struct conf conf;
	struct rand rand;
	struct router *router;
	unsigned nodes;
	struct kafka_brokers *brokers[NODES_MAX + 1];
	struct auditor_gate *gate;
	struct kafka_server *server;
	struct connection connections[CONNECTIONS];
	uint64_t now_us;
};

static void ignore_wake(void *arg)
{
	(void)arg;
}

/* Makes the member IDs of groups -0101..., -0202... and so on, which a script can contain. */
static void fill_predictably(struct rand *rand, void *p, size_t n)
{
	memset(p, (int)(++rand->s[n == 16] % 128), n);
}

static void disconnect(struct connection *c)
{
	if (c->session)
		kafka_session_free(c->session);
	buf_release(&c->unsent);
	*c = (struct connection){ 0 };
}

static void check_response(struct connection *c)
{
	struct cursor out = kafka_session_output(c->session);
	size_t len = cursor_left(&out);

	AN(len >= 4 && get_be32(out.p) == len - 4);
	AN(c->raw || len == 4 || get_be32(out.p + 4) == c->responses);
	AN(kafka_session_is_authenticated(c->session) ||
	   !memmem(out.p, len, PAYLOAD, strlen(PAYLOAD)));
	AN(++c->responses <= c->requests || c->raw);
	kafka_session_sent(c->session, len);
}

/* Does what port.c does. Returns true if it started a request. */
static bool serve(struct connection *c)
{
	bool started = false;

	while (c->session) {
		switch (kafka_session_state(c->session)) {
		case KAFKA_SESSION_READ:
			if (!c->unsent.len)
				return started;
			buf_put(kafka_session_input(c->session), c->unsent.data, c->unsent.len);
			buf_clear(&c->unsent);
			break;
		case KAFKA_SESSION_RUN:
			kafka_session_run(c->session);
			started = true;
			break;
		case KAFKA_SESSION_WAIT:
			return started;
		case KAFKA_SESSION_WRITE:
			check_response(c);
			break;
		case KAFKA_SESSION_CLOSE:
			disconnect(c);
		}
	}
	return started;
}

static void serve_all(struct script *s)
{
	for (bool started = true; started;) {
		started = false;
		if (s->gate)
			auditor_gate_tick(s->gate);
		sim_cluster_poll(&s->cluster, 1);
		for (unsigned i = 0; i < CONNECTIONS; i++)
			started |= serve(&s->connections[i]);
	}
}

static void run_for(struct script *s, uint64_t us)
{
	s->now_us += us;
	sim_cluster_poll(&s->cluster, s->nodes);
	do
		serve_all(s);
	while (s->cluster.sim.n && s->cluster.sim.heap[0].at_us <= s->now_us &&
	       sim_cluster_step(&s->cluster));
	if (s->cluster.failure[0])
		WRONG(s->cluster.failure);
}

static void on_applied(struct router_call *c, int status, const struct fsm_result *res)
{
	AN(status != ERR_FORMAT);
	AN(status || !res->status || res->status == ST_NOT_FOUND); /* a repeated revocation */
	router_free(c->router, c);
}

static void propose(struct script *s, uint32_t shard, struct op_call op)
{
	struct router *router = &s->cluster.nodes[s->nodes].route;
	struct router_call *c = router_alloc(router);

	c->shard = shard;
	c->cb = on_applied;
	AZ(router_start(router, c, op));
}

static void append_record(struct script *s, uint8_t units)
{
	static char payload[OPERATOR_RECORD_MAX] = PAYLOAD;
	struct auditor_record_action_request req = { bytes_of(payload, 64 * (units + 1u)) };

	propose(s, 0, auditor_record_action(&req, NULL));
}

static void transfer(struct script *s, uint32_t shard, unsigned to)
{
	if (s->nodes > 1)
		node_transfer(s->cluster.nodes[to % NODES_MAX + 1].node, shard, to);
}

/* Returns true if node 1 leads all shards. Otherwise asks for them. */
static bool take_leadership(struct script *s)
{
	struct node_info info;

	for (uint32_t shard = 0; shard < SHARDS; shard++)
		transfer(s, shard, 1);
	node_info(s->cluster.nodes[1].node, &info);
	return info.led == SHARDS && node_ready(s->cluster.nodes[1].node) &&
	       node_ready(s->cluster.nodes[s->nodes].node);
}

static void start(struct script *s)
{
	struct sim_cluster_config cfg = { .seed = 1, .nodes = s->nodes };
	struct auditor_grant_request grant = { .credential = { .name = "a", .epoch = 1 } };
	struct sim_node *first = &s->cluster.nodes[1];

	cfg.net.delay_min_us = cfg.net.delay_max_us = 100;
	sim_cluster_config_small(&cfg);
	cfg.node.shards = SHARDS;
	cfg.node.election_ms = 300;
	cfg.node.heartbeat_ms = 100;
	sim_cluster_init(&s->cluster, &cfg);
	for (unsigned i = 1; i <= s->nodes; i++) {
		AN(sim_cluster_start(&s->cluster, i));
		s->brokers[i] = kafka_brokers_new(s->cluster.nodes[i].node,
						  &(struct addr){ "broker", (uint16_t)i });
	}
	for (unsigned tries = 0; !take_leadership(s); tries++) {
		AN(tries < 100);
		run_for(s, 100000);
	}
	sha256("s", 1, grant.credential.secret_hash);
	grant.credential.granted_ms = clock_wall_ms(&first->clock);
	grant.credential.expires_ms = grant.credential.granted_ms + CREDENTIAL_MS;
	propose(s, 0, auditor_grant(&grant, NULL));
	append_record(s, 0);
	run_for(s, 100000);

	s->rand.fill = fill_predictably;
	s->conf.audit.read_rate = 256 << 10;
	s->conf.kafka.auditor_connections = CONNECTIONS - 1;
	s->router = &first->route;
	s->gate = auditor_gate_new(s->router, &s->conf);
	s->server = kafka_server_new(&(struct kafka_env){ .node = first->node,
							  .router = s->router,
							  .clock = s->router->clock,
							  .rand = &s->rand,
							  .conf = &s->conf,
							  .auditors = s->gate,
							  .brokers = s->brokers[1] });
}

static void send_request(struct connection *c, int16_t key, int16_t version, const void *body,
			 size_t n)
{
	put_be32(buf_extend(&c->unsent, 4), (uint32_t)(10 + n));
	kafka_encode_header(
		&c->unsent,
		&(struct kafka_header){ key, version, .correlation_id = (int32_t)c->requests++ });
	buf_put(&c->unsent, body, n);
}

/* Takes n bytes, or the rest of the input. */
static struct cursor take(struct cursor *in, size_t n)
{
	if (n > cursor_left(in))
		n = cursor_left(in);
	in->p += n;
	return cursor_of(in->p - n, n);
}

static void forge_address(struct script *s, struct cursor body)
{
	struct buf *msg = node_message_begin(s->cluster.nodes[2].node, MSG_KAFKA_ADDRESS_RESPONSE);

	buf_put(msg, body.p, cursor_left(&body));
	node_message_send(s->cluster.nodes[2].node, 1);
}

static void run_step(struct script *s, struct cursor *in)
{
	uint8_t bits = cursor_u8(in), a, b;
	struct connection *c = &s->connections[bits % CONNECTIONS];
	struct cursor bytes;

	if (!c->session)
		c->session = kafka_session_new(s->server, "::1", ignore_wake, NULL);
	switch (bits / CONNECTIONS % STEP_KINDS) {
	case STEP_AUTHENTICATE:
		send_request(c, kafka_sasl_handshake_api.key, 1, "\0\5PLAIN", 7);
		send_request(c, kafka_sasl_authenticate_api.key, 1, "\0\0\0\4\0a\0s", 8);
		break;
	case STEP_REQUEST:
		a = cursor_u8(in);
		b = cursor_u8(in);
		bytes = take(in, cursor_u16(in));
		send_request(c, a, b, bytes.p, cursor_left(&bytes));
		break;
	case STEP_BYTES:
		bytes = take(in, cursor_u8(in));
		buf_put(&c->unsent, bytes.p, cursor_left(&bytes));
		c->raw = true;
		break;
	case STEP_DISCONNECT:
		disconnect(c);
		break;
	case STEP_WAIT:
		a = cursor_u8(in);
		run_for(s, 1000 * (uint64_t)a * a);
		break;
	case STEP_APPEND:
		append_record(s, cursor_u8(in));
		break;
	case STEP_TRANSFER:
		a = cursor_u8(in);
		transfer(s, a % SHARDS, a / SHARDS % NODES_MAX + 1);
		break;
	case STEP_ADDRESS:
		bytes = take(in, cursor_u8(in));
		if (s->nodes > 1)
			forge_address(s, bytes);
		break;
	default:
		propose(s, 0, auditor_revoke(&(struct auditor_revoke_request){ "a" }, NULL));
	}
	run_for(s, 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct script *s = xcalloc(1, sizeof *s);
	struct cursor in = cursor_of(data, size);

	s->nodes = size && data[0] == TWO_NODES ? 2 : 1;
	take(&in, s->nodes - 1);
	sim_quiet();
	start(s);
	for (unsigned i = 0; i < STEPS_MAX && cursor_left(&in) && s->now_us < DURATION_MAX_US; i++)
		run_step(s, &in);
	run_for(s, 200000);
	for (unsigned i = 0; i < CONNECTIONS; i++)
		disconnect(&s->connections[i]);
	kafka_server_free(s->server);
	auditor_gate_free(s->gate);
	AZ(s->router->n_open);
	for (unsigned i = 1; i <= s->nodes; i++)
		kafka_brokers_free(s->brokers[i]);
	sim_cluster_release(&s->cluster);
	free(s);
	return 0;
}
