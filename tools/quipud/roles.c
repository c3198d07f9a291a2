/* Opens the gateway, Kafka, media, push and admin subsystems and connects them to one another. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "base/trace/otlp.h"
#include "consensus/cluster/time_sync.h"
#include "consensus/node.h"
#include "consensus/health/link_health.h"
#include "consensus/health/node_health.h"
#include "consensus/node_info.h"
#include "consensus/replica/conflict.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/transport/peer.h"
#include "gateway/admin/admin.h"
#include "gateway/gateway.h"
#include "gateway/kafka/port.h"
#include "gateway/rest/routes.h"
#include "gateway/routing/key_check.h"
#include "gateway/web/web.h"
#include "media/service.h"
#include "push/dispatcher.h"
#include "push/provider/push.h"
#include "services/witness/witness.h"
#include "tools/quipud/certs.h"
#include "tools/quipud/gauges.h"
#include "tools/quipud/load.h"
#include "tools/quipud/roles.h"
#include "tools/quipud/signing.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define START_WAIT_MS 10000 /* for the leaders of the remaining shards */

struct roles {
	struct roles_env env;
	struct clock *clock;
	struct gateway *gateway;
	struct kafka_port *kafka;
	struct media_service *media; /* NULL if media is disabled */
	struct push *push;
	struct push_dispatcher *dispatcher;
	struct audit_signer *signer;	   /* owned by the node */
	struct witness_clients *witnesses; /* NULL if there are none */
	struct admin *admin;
	struct otlp *otlp; /* NULL if tracing is disabled */
	struct admin_env admin_env;
	struct health_source health;
	struct cert_watch certs;
	struct load_sample load;
	uint64_t serving_since_ms; /* when a shard could first be served, or 0 */
	bool started, stopping;
};

/* ---- checkpoint keys ---- */

static int load_signing_keys(struct roles *r, struct err *e)
{
	struct audit_signer_config cfg;
	int rv;

	if (node_is_worker(r->env.node))
		return 0;
	rv = signing_load(&cfg, r->env.conf, e);
	if (!rv && r->signer)
		audit_signer_configure(r->signer, &cfg);
	else if (!rv)
		r->signer = audit_signer_start(r->env.node, &cfg);
	explicit_bzero(&cfg, sizeof cfg);
	return rv;
}

static int rotate_audit_key(void *arg, struct err *e)
{
	struct roles *r = arg;

	if (audit_signer_needs_previous_key(r->signer))
		return err_set(e, ERR_BUSY,
			       "cannot rotate audit.key: the previous rotation is not complete");
	return signing_rotate(r->env.conf, e) ? e->code : load_signing_keys(r, e);
}

/* ---- certificates ---- */

/* Returns a Unix time in seconds, or 0 without a certificate. */
static uint64_t peer_cert_expiry(const struct roles *r)
{
	int64_t expires_s = r->env.net ? transport_cert_expires(r->env.net) : 0;

	return expires_s > 0 ? (uint64_t)expires_s : 0;
}

static void update_key_report(struct roles *r)
{
	if (node_is_worker(r->env.node))
		admin_key_fingerprints(r->load.keys, sizeof r->load.keys, r->env.conf, r->gateway);
}

int roles_reload(struct roles *r, struct err *e)
{
	const struct conf *c = r->env.conf;
	struct tls_files files = { .ca = c->tls.ca, .cert = c->tls.cert, .key = c->tls.key };
	struct gateway_credentials credentials;
	struct tls_ctx *kafka_tls = NULL;
	struct admin_access *admin_access = NULL;
	int rv;

	cert_watch_reset(&r->certs, c);
	rv = gateway_credentials_load(&credentials, c, e);
	if (!rv)
		rv = kafka_port_load_tls(&kafka_tls, c, e);
	if (!rv && r->admin)
		rv = admin_access_load(&admin_access, c, e);
	if (!rv)
		rv = push_reload(r->push, e);
	if (!rv)
		rv = otlp_reload(r->otlp, e);
	if (!rv && r->media)
		rv = media_service_reload(r->media, e);
	if (!rv)
		rv = load_signing_keys(r, e);
	if (!rv && r->env.net && transport_reload(r->env.net, &files, e))
		rv = err_wrap(e, "cannot reload the peer certificate");
	if (rv) {
		gateway_credentials_release(&credentials);
		tls_ctx_free(kafka_tls);
		admin_access_free(admin_access);
		metric_add(M_CERT_RELOADS_FAILED, 1);
		log_event(LOG_ERROR, "certs_reload_failed", "reason=%s", log_quote(e->msg));
		return rv;
	}
	if (r->admin)
		admin_record_token_keys(&r->admin_env, credentials.keys);
	gateway_set_credentials(r->gateway, credentials);
	kafka_port_set_tls(r->kafka, kafka_tls);
	admin_set_access(r->admin, admin_access);
	update_key_report(r);
	metric_add(M_CERT_RELOADS, 1);
	log_event(LOG_INFO, "certs_reloaded",
		  "peer_expires=%" PRIu64 " gateway_expires=%" PRIu64 " token_keys=%u",
		  peer_cert_expiry(r), gateway_info(r->gateway).cert_expires_s,
		  credentials.keys ? token_keys_count(credentials.keys) : 0);
	return 0;
}

/* ---- health checks and metrics ---- */

bool roles_have_started(struct roles *r)
{
	if (r->started || !node_can_serve(r->env.node))
		return r->started;
	if (!r->serving_since_ms)
		r->serving_since_ms = clock_ms(r->clock);
	r->started = node_ready(r->env.node) ||
		     clock_ms(r->clock) >= r->serving_since_ms + START_WAIT_MS;
	return r->started;
}

static bool is_degraded(const struct roles *r, char detail[READINESS_DETAIL_MAX])
{
	const struct node *node = r->env.node;
	enum health_cause cause = health_unready_cause(node);

	if (cause != HEALTH_OK)
		snprintf(detail, READINESS_DETAIL_MAX, "node %" PRIu64 ": %s: %s", node_id(node),
			 health_cause_name(cause), health_cause_text(cause));
	else if (gateway_info(r->gateway).stuck_loops)
		snprintf(detail, READINESS_DETAIL_MAX, "a gateway loop is stuck");
	else
		return false;
	return true;
}

/* Readiness describes this process. If it depended on every shard, one without a quorum would make
 * the load balancer remove all processes. */
static enum readiness check_readiness(void *arg, char detail[READINESS_DETAIL_MAX])
{
	struct roles *r = arg;

	if (r->stopping)
		return READINESS_DRAINING;
	if (key_check_wrong_key(gateway_key_check(r->gateway)).file)
		return READINESS_WRONG_KEY;
	if (is_degraded(r, detail))
		return READINESS_DEGRADED;
	if (roles_have_started(r) && node_can_serve(r->env.node))
		return READINESS_OK;
	if (r->env.net && transport_disk_rejections(r->env.net, detail))
		return READINESS_DISK_REJECTED;
	detail[0] = 0;
	if (r->env.net)
		transport_refusal(r->env.net, detail);
	return *detail ? READINESS_WORKER_REFUSED : READINESS_NO_LEADER;
}

static bool is_ready(void *arg)
{
	char detail[READINESS_DETAIL_MAX];

	return check_readiness(arg, detail) == READINESS_OK;
}

/* Returns 0 without a certificate and 1 for an expired one, so that alerts can distinguish them. */
static uint64_t seconds_until_expiry(uint64_t expires_s, uint64_t now_s)
{
	if (!expires_s)
		return 0;
	return expires_s > now_s + 1 ? expires_s - now_s : 1;
}

static void update_gauges(void *arg)
{
	const struct roles *r = arg;
	struct gateway_info gi = gateway_info(r->gateway);
	uint64_t now_s = clock_wall_ms(r->clock) / 1000;
	char detail[READINESS_DETAIL_MAX];
	struct node_info ni;
	unsigned cut = 0;

	gauges_update(r->env.node, r->env.conf, is_ready(arg) && !gi.full);
	metric_set(M_STUCK_LOOPS, gi.stuck_loops);
	metric_set(M_PEER_CERT_SECONDS, seconds_until_expiry(peer_cert_expiry(r), now_s));
	metric_set(M_GATEWAY_CERT_SECONDS, seconds_until_expiry(gi.cert_expires_s, now_s));
	if (node_is_worker(r->env.node))
		return;
	node_info(r->env.node, &ni);
	metric_set(M_PEER_REJECTED_BY,
		   r->env.net ? transport_disk_rejections(r->env.net, detail) : 0);
	metric_set(M_STUCK_PEER, 0);
	for (unsigned i = 0; i < ni.n_nodes; i++) {
		if (link_peer_is_stuck(r->env.node, ni.nodes[i]))
			metric_set(M_STUCK_PEER, ni.nodes[i]);
		cut += link_is_cut(r->env.node, ni.nodes[i]);
	}
	metric_set(M_LINKS_CUT, cut);
	metric_set(M_CONFLICTS, conflict_files_exist(r->env.node));
	metric_set(M_SHARDS_LED, ni.led);
	metric_set(M_SHARDS_FAULTY, ni.faulty);
	metric_set(M_DIRTY_BYTES, ni.dirty_bytes);
	metric_set(M_ROW_CACHE_BYTES, ni.cache_bytes.rows);
	metric_set(M_LOG_CACHE_BYTES, ni.cache_bytes.log);
	metric_set(M_INDEX_CACHE_BYTES, ni.cache_bytes.index);
}

/* ---- admin socket ---- */

static int on_admin_reload(void *arg, struct err *e)
{
	return roles_reload(arg, e);
}

static void on_admin_stop(void *arg)
{
	const struct roles *r = arg;

	r->env.stop(r->env.arg);
}

static bool is_stopping(void *arg)
{
	const struct roles *r = arg;

	return r->stopping;
}

static int open_admin(struct roles *r, struct err *e)
{
	char *path = xasprintf("%s/admin.sock", r->env.conf->node.data);
	int rv;

	r->admin_env = (struct admin_env){
		.loop = r->env.loop,
		.conf = r->env.conf,
		.clock = r->clock,
		.rand = &rand_real,
		.node = r->env.node,
		.net = r->env.net,
		.gateway = r->gateway,
		.router = gateway_router(r->gateway),
		.media = r->media,
		.push = r->push,
		.push_dispatcher = r->dispatcher,
		.reload = on_admin_reload,
		.rotate_audit_key = rotate_audit_key,
		.stop = on_admin_stop,
		.is_stopping = is_stopping,
		.is_ready = is_ready,
		.update_gauges = update_gauges,
		.arg = r,
	};
	rv = admin_open(&r->admin, &r->admin_env, path, e);
	free(path);
	return rv;
}

/* ---- lifecycle ---- */

static int open_gateway(struct roles *r, struct err *e)
{
	int rv = gateway_open(&r->gateway, r->env.loop, r->clock, &rand_real,
			      node_client(r->env.node), r->env.conf, e);

	if (rv)
		return rv;
	gauges_init(r->env.conf);
	r->health = (struct health_source){ check_readiness, update_gauges, r };
	rest_add_system(gateway_http(r->gateway), &r->health);
	return 0;
}

/* A node needs the stores even without the media role, because garbage collection and the copies to
 * the CDN origin run on the shard leaders. */
static int open_media(struct roles *r, struct err *e)
{
	const struct conf *c = r->env.conf;
	bool serving = conf_has_role(c, ROLE_MEDIA);

	if (conf_has_role(c, ROLE_LOG | ROLE_MEDIA) &&
	    media_service_open(&r->media, r->env.loop, r->env.node, r->clock, c, e))
		return e->code;
	if (serving && !r->media)
		log_event(LOG_WARN, "media_disabled", "reason=\"media.path is not set\"");
	if (conf_has_role(c, ROLE_GATEWAY | ROLE_MEDIA))
		rest_add_media(gateway_http(r->gateway), serving ? r->media : NULL,
			       gateway_io(r->gateway), c);
	return 0;
}

static int open_push(struct roles *r, struct err *e)
{
	int rv = push_open(&r->push, r->env.loop, r->env.conf, r->clock, &rand_real, e);

	if (!rv && conf_has_role(r->env.conf, ROLE_GATEWAY | ROLE_PUSH))
		rv = push_load_address_keys(r->push, e);
	if (rv)
		return rv;
	r->dispatcher = push_dispatcher_start(r->env.node, r->push, r->env.conf);
	if (conf_has_role(r->env.conf, ROLE_GATEWAY))
		rest_add_push(gateway_http(r->gateway), r->push);
	return 0;
}

int roles_open(struct roles **out, const struct roles_env *env, struct err *e)
{
	struct roles *r = xcalloc(1, sizeof *r);
	int rv;

	r->env = *env;
	r->clock = node_clock(env->node);
	rv = otlp_open(&r->otlp, env->loop, env->conf, e);
	if (!rv)
		rv = open_gateway(r, e);
	if (!rv)
		rv = load_signing_keys(r, e);
	if (!rv)
		rv = open_media(r, e);
	if (!rv)
		rv = open_push(r, e);
	if (!rv && conf_has_role(env->conf, ROLE_GATEWAY))
		web_add_routes(gateway_http(r->gateway), env->loop, env->conf, r->media);
	if (!rv && !node_is_worker(env->node))
		rv = witness_clients_start(&r->witnesses, env->node, env->loop, env->conf,
					   gateway_log_key(r->gateway), e);
	if (!rv && !node_is_worker(env->node))
		rv = open_admin(r, e);
	/* Listen last, so that a client that can connect can also be served. */
	if (!rv)
		rv = kafka_port_open(&r->kafka, r->gateway, env->node, env->conf, e);
	if (!rv)
		rv = gateway_listen(r->gateway, e);
	if (rv) {
		roles_close(r);
		return rv;
	}
	cert_watch_reset(&r->certs, env->conf); /* only now do the generated keys exist */
	update_key_report(r);
	*out = r;
	return 0;
}

struct gateway *roles_gateway(struct roles *r)
{
	return r->gateway;
}

void roles_flush(struct roles *r)
{
	gateway_flush(r->gateway);
	kafka_port_flush(r->kafka);
}

uint64_t roles_deadline_us(const struct roles *r)
{
	uint64_t us = gateway_deadline_us(r->gateway);
	uint64_t media_ms = r->media ? media_service_deadline_ms(r->media) : UINT64_MAX;

	return media_ms <= us / 1000 ? media_ms * 1000 : us;
}

void roles_tick(struct roles *r)
{
	uint64_t now_ms = clock_ms(r->clock);
	struct err e;

	if (r->media)
		media_service_tick(r->media, now_ms);
	/* The gateway ticks at least once per second, so this poll needs no deadline of its own. */
	if (cert_watch_poll(&r->certs, r->env.conf, now_ms))
		roles_reload(r, &e); /* logs its errors */
	if (node_is_worker(r->env.node))
		load_report(&r->load, r->env.node, now_ms);
	kafka_port_tick(r->kafka, now_ms);
	gateway_tick(r->gateway);
}

void roles_set_stopping(struct roles *r)
{
	r->stopping = true;
}

bool roles_idle(const struct roles *r)
{
	return push_dispatcher_is_idle(r->dispatcher) && otlp_flush(r->otlp);
}

void roles_close(struct roles *r)
{
	if (!r)
		return;
	/* Requests end before the services that they use. */
	admin_close(r->admin);
	kafka_port_close(r->kafka);
	gateway_close(r->gateway);
	media_service_close(r->media);
	witness_clients_stop(r->witnesses);
	push_dispatcher_stop(r->dispatcher);
	if (r->push)
		push_close(r->push);
	otlp_close(r->otlp);
	free(r);
}
