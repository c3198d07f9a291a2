/* Admin commands for the local process: certificate expiry, reloading, discovery and latency
 * histograms. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/hex.h"
#include "base/crypto/hash.h"
#include "base/crypto/secret.h"
#include "base/os/addr.h"
#include "base/server/key_files.h"
#include "base/server/metric.h"
#include "consensus/cluster/node_table.h"
#include "consensus/cluster/workers.h"
#include "consensus/transport/peer.h"
#include "gateway/admin/commands.h"
#include "gateway/auth/token.h"
#include "gateway/gateway.h"

#include <stdlib.h>
#include <string.h>

static json_t *cert_expiry_json(const struct admin_env *env)
{
	int64_t peer_s = env->net ? transport_cert_expires(env->net) : 0;

	return json_pack("{s:I,s:I}", "peer_expires", (json_int_t)(peer_s > 0 ? peer_s : 0),
			 "gateway_expires", (json_int_t)gateway_info(env->gateway).cert_expires_s);
}

static void set_fingerprint(json_t *o, const char *name, const void *p, size_t n)
{
	static const char label[] = "quipu key fingerprint";
	const struct hash_part parts[] = { { label, sizeof label }, { p, n } };
	uint8_t sum[SHA256_LEN];
	char text[17];

	sha256_parts(parts, 2, sum);
	hex_encode(text, sum, 8);
	json_object_set_new(o, name, json_string(text));
}

/* The keys that are loaded only at startup are read from their files, and omitted if this process
 * has none. */
static json_t *key_fingerprints_json(const struct conf *c, struct gateway *gateway)
{
	static const enum key_kind kinds[] = { KEY_LOG, KEY_NUMBER, KEY_PUSH_ADDRESS };
	struct buf jwks = BUF_INIT;
	json_t *o = json_object();

	if (gateway_token_keys(gateway)) {
		token_keys_jwks(gateway_token_keys(gateway), &jwks);
		set_fingerprint(o, "token.key", jwks.data, jwks.len);
		buf_release(&jwks);
	}
	for (unsigned i = 0; i < sizeof kinds / sizeof kinds[0]; i++) {
		struct key_file file = key_file_locate(c, kinds[i]);
		uint8_t key[32];
		struct err e;

		if (file.configured && !secret_load_key(file.path, key, false, &rand_real, &e))
			set_fingerprint(o, file.name, key, sizeof key);
		explicit_bzero(key, sizeof key);
	}
	return o;
}

void admin_key_fingerprints(char *out, size_t size, const struct conf *c, struct gateway *gateway)
{
	json_t *o = key_fingerprints_json(c, gateway);
	size_t n = json_dumpb(o, out, size, JSON_COMPACT);

	AN(n < size);
	out[n] = 0;
	json_decref(o);
}

/* Lets `quipuctl doctor` find a node that has missed a revocation. */
static void add_revocations(json_t *keys, const struct node_table *table)
{
	struct buf names = BUF_INIT;

	buf_u8(&names, 0);
	for (unsigned i = 0; i < table->n_revoked; i++)
		buf_put(&names, table->revoked[i].name, strlen(table->revoked[i].name) + 1);
	set_fingerprint(keys, "revocation list", names.data, names.len);
	buf_release(&names);
}

void admin_certs(struct admin_req *r)
{
	json_t *o = cert_expiry_json(r->env);
	json_t *keys = key_fingerprints_json(r->env->conf, r->env->gateway);
	const char *host = json_string_value(json_object_get(r->in, "host"));

	if (host)
		admin_set_bool(o, "gateway_covers", gateway_cert_covers(r->env->gateway, host));
	add_revocations(keys, node_table_get(r->env->node));
	json_object_set_new(o, "keys", keys);
	json_object_set_new(o, "now",
			    json_integer((json_int_t)(clock_wall_ms(r->env->clock) / 1000)));
	admin_ok(r, o);
}

void admin_reload(struct admin_req *r)
{
	struct err e = { 0 };

	if (r->env->reload(r->env->arg, &e))
		admin_fail(r, "rejected", "%s", e.msg);
	else
		admin_ok(r, cert_expiry_json(r->env));
}

/* Returns a member's peer address, or NULL. The node table may be unknown, or lack the address
 * after a restore. */
static const char *member_address(const struct admin_env *env, uint64_t id)
{
	const char *listed = node_table_get(env->node)->rows[id].address;

	return *listed ? listed : conf_peer_addr(env->conf, id);
}

/* Nodes do not exchange their admin addresses. Each node's admin port is assumed to be as far from
 * its peer port as on this node, which covers both uniform ports and several nodes on one host. */
void admin_members(struct admin_req *r)
{
	const struct conf *c = r->env->conf;
	const char *own = conf_peer_addr(c, c->node.id);
	struct node_set members = node_table_members(r->env->node);
	json_t *list = json_array();
	struct addr admin, self, peer;
	bool known = own && !addr_parse(&admin, c->admin.listen, NULL) &&
		     !addr_parse(&self, own, NULL);

	/* A joining node knows only its configuration until it has a node table. */
	for (unsigned i = 0; !node_table_get(r->env->node)->epoch && i < c->n_peers; i++)
		node_set_add(&members, c->peer[i].id);
	FOREACH_NODE(id, &members) {
		const char *address = member_address(r->env, id);

		if (!known || !address || addr_parse(&peer, address, NULL))
			continue;
		json_array_append_new(
			list,
			json_pack("{s:I,s:o}", "id", (json_int_t)id, "address",
				  json_sprintf(strchr(peer.host, ':') ? "[%s]:%d" : "%s:%d",
					       peer.host, peer.port + admin.port - self.port)));
	}
	admin_ok(r, json_pack("{s:o}", "members", list));
}

static json_t *buckets_json(const struct hist *h)
{
	json_t *list = json_array();
	unsigned i;

	for (i = 0; i < HIST_BUCKETS; i++)
		if (h->buckets[i])
			json_array_append_new(
				list, json_pack("[i,I]", (int)i, (json_int_t)h->buckets[i]));
	return list;
}

/* admin_histograms() selects one of these functions by pasting the kind from
 * base/server/metric.tbl. */
static void hist_COUNTER(json_t *o, const char *name, enum metric m)
{
	(void)o;
	(void)name;
	(void)m;
}
#define hist_GAUGE hist_COUNTER
#define hist_DURATION hist_COUNTER

static void hist_HISTOGRAM(json_t *o, const char *name, enum metric m)
{
	/* Work on a copy, because another thread may be recording values (see
	 * base/server/hist.h). */
	struct hist *h = xcalloc(1, sizeof *h);

	metric_hist(m, h);
	json_object_set_new(
		o, name,
		json_pack("{s:I,s:o}", "count", (json_int_t)h->count, "cells", buckets_json(h)));
	free(h);
}

/* The counts are cumulative since startup. A client subtracts two responses to get an interval. */
void admin_histograms(struct admin_req *r)
{
	json_t *o = json_object();

#define X(kind, id, name, help, label) \
	if (!label[0])                 \
		hist_##kind(o, name, id);
#include "base/server/metric.tbl"
#undef X
	admin_ok(r, json_pack("{s:o}", "histograms", o));
}

static json_t *load_json(const struct worker_load *load)
{
	json_t *o = json_object();

	admin_set_uint(o, "acks_s", load->acks_s);
	admin_set_uint(o, "sends_s", load->sends_s);
	admin_set_uint(o, "deliveries_s", load->deliveries_s);
	admin_set_uint(o, "ack_p99_us", load->ack_p99_us);
	admin_set_uint(o, "connections", load->connections);
	return o;
}

void admin_workers(struct admin_req *r)
{
	json_t *list = json_array();
	struct peer_stats st;

	for (uint64_t peer = NODE_ID_LIMIT; peer < PEER_ID_LIMIT; peer++) {
		const struct worker_info *info = worker_get(r->env->node, peer);
		char name[64] = "", roles[101] = "", version[32] = "";

		if (!info || transport_stats(r->env->net, peer, &st))
			continue;
		/* tools/quipud/main.c composes the description. */
		sscanf(info->description, "%31s %63s %100[^\n]", version, name, roles);
		json_array_append_new(
			list,
			json_pack("{s:o,s:o*,s:s,s:s,s:s,s:s,s:s,s:I,s:I}", "load",
				  load_json(&info->load), "keys",
				  json_loads(info->load.keys, 0, NULL), "name", name, "roles",
				  roles, "version", version, "address", st.address, "certificate",
				  st.certificate, "feature_max", (json_int_t)info->feature_max,
				  "connected_s",
				  (json_int_t)((clock_ms(r->env->clock) - info->connected_ms) /
					       1000)));
	}
	admin_ok(r, json_pack("{s:o}", "workers", list));
}
