/* Validates the roles of a quipud process and other combinations of settings, and derives values
 * from them. */
#include "base/cluster/rack.h"
#include "base/crypto/hash.h"
#include "base/ipaddr.h"
#include "base/os/addr.h"
#include "base/server/conf.h"

#include <ctype.h>
#include <string.h>

/* Returns the next element of a comma-separated list and advances *list, or returns NULL. */
static const char *next_element(const char **list, int *len)
{
	const char *element = *list + strspn(*list, ", ");

	*len = (int)strcspn(element, ", ");
	*list = element + *len;
	return *len ? element : NULL;
}

bool conf_has_role(const struct conf *c, unsigned roles)
{
	return roles_parse(c->node.roles) & roles;
}

unsigned conf_shard_loops(const struct conf *c)
{
	unsigned others = (unsigned)c->node.loops - 1; /* besides the main loop */

	if (!conf_has_role(c, ROLE_LOG))
		return 0;
	return conf_has_role(c, ROLE_GATEWAY) ? others / 2 : others;
}

unsigned conf_gateway_loops(const struct conf *c)
{
	return (unsigned)c->node.loops - 1 - conf_shard_loops(c);
}

bool conf_is_single_node(const struct conf *c)
{
	return c->n_peers <= 1 && conf_has_role(c, ROLE_LOG);
}

int conf_seeds(const struct conf *c, struct conf_peer out[CONF_PEERS_MAX], unsigned *n,
	       struct err *e)
{
	const char *list = c->peers.seeds, *text;
	struct addr a;
	int len;

	for (*n = 0; (text = next_element(&list, &len)); ++*n) {
		if (*n == CONF_PEERS_MAX)
			return err_set(e, ERR_CONFIG, "peers.seeds has more than %d addresses",
				       CONF_PEERS_MAX);
		out[*n].id = 0;
		snprintf(out[*n].addr, sizeof out[*n].addr, "%.*s", len, text);
		if (addr_parse(&a, out[*n].addr, e))
			return err_wrap(e, "peers.seeds");
		if (!*c->tls.ca && !addr_is_loopback(&a))
			return err_set(e, ERR_CONFIG,
				       "peers.seeds: %s requires tls.ca, tls.cert and tls.key, "
				       "because it is not a loopback address",
				       out[*n].addr);
	}
	return 0;
}

static int check_worker(const struct conf *c, struct err *e)
{
	struct conf_peer seeds[CONF_PEERS_MAX];
	unsigned n;
	int rv = conf_seeds(c, seeds, &n, e);

	if (rv)
		return rv;
	if (!n)
		return err_set(e, ERR_CONFIG,
			       "a process without the log role requires peers.seeds, the peer "
			       "address of at least one node");
	if (*c->kafka.listen)
		return err_set(e, ERR_CONFIG, "kafka.listen requires the log role");
	if (conf_has_role(c, ROLE_MEDIA) && !*c->media.path && !*c->media.store)
		return err_set(e, ERR_CONFIG,
			       "the media role of a worker requires media.path or media.store");
	return 0;
}

int conf_check_roles(const struct conf *c, struct err *e)
{
	const char *list = c->node.roles, *name;
	int len;

	while ((name = next_element(&list, &len)))
		if (!role_parse(name, (size_t)len))
			return err_set(e, ERR_CONFIG,
				       "node.roles: unknown role \"%.*s\"; the roles are log, "
				       "gateway, push and media",
				       len, name);
	if (!conf_has_role(c, ~0u))
		return err_set(e, ERR_CONFIG, "node.roles names no role");
	return conf_has_role(c, ROLE_LOG) ? 0 : check_worker(c, e);
}

const char *conf_peer_addr(const struct conf *c, uint64_t id)
{
	unsigned i;

	for (i = 0; i < c->n_peers; i++)
		if (c->peer[i].id == id)
			return c->peer[i].addr;
	return NULL;
}

const char *conf_peer_listen(const struct conf *c)
{
	return *c->peers.listen ? c->peers.listen : conf_peer_addr(c, c->node.id);
}

void conf_cluster_id(const struct conf *c, uint8_t out[16])
{
	static const char label[] = "quipu cluster";
	struct hash_part parts[2] = {
		{ label, sizeof label }, /* Includes the NUL. */
		{ c->node.cluster, strlen(c->node.cluster) },
	};
	uint8_t sum[SHA256_LEN];

	sha256_parts(parts, 2, sum);
	memcpy(out, sum, 16);
}

static int check_peers(const struct conf *c, struct err *e)
{
	struct addr a;
	unsigned i, n_tls = !!*c->tls.ca + !!*c->tls.cert + !!*c->tls.key;
	int rv;

	if (n_tls != 0 && n_tls != 3)
		return err_set(e, ERR_CONFIG, "tls.ca, tls.cert and tls.key must be set together");
	if (*c->peers.listen) {
		rv = addr_parse(&a, c->peers.listen, e);
		if (rv)
			return err_wrap(e, "peers.listen");
	}
	if (c->node.id > BOOTSTRAP_ID_MAX && !c->node.join)
		return err_set(e, ERR_CONFIG,
			       "node.id is %llu, but an ID above %d requires node.join",
			       (unsigned long long)c->node.id, BOOTSTRAP_ID_MAX);
	if (c->node.join && c->n_peers < 2)
		return err_set(e, ERR_CONFIG,
			       "node.join requires [peers] to list this node and at least "
			       "one existing node");
	if (c->n_peers == 0 || !conf_has_role(c, ROLE_LOG))
		return 0;
	if (!conf_peer_addr(c, c->node.id))
		return err_set(e, ERR_CONFIG,
			       "node.id is %llu, but [peers] has no entry for that node",
			       (unsigned long long)c->node.id);
	if (n_tls)
		return 0;
	for (i = 0; i <= c->n_peers; i++) {
		const char *text = i < c->n_peers ? c->peer[i].addr : conf_peer_listen(c);

		rv = addr_parse(&a, text, e);
		if (rv)
			return rv;
		if (!addr_is_loopback(&a))
			return err_set(e, ERR_CONFIG,
				       "peer address %s requires tls.ca, tls.cert and tls.key: "
				       "unencrypted connections are allowed on loopback only",
				       text);
	}
	return 0;
}

int conf_trusted_proxies(const struct conf *c, struct cidr_list *out, struct err *e)
{
	bool behind_proxy = c->gateway.forwarded || c->gateway.proxy_protocol;

	if (cidr_list_parse(out, c->gateway.trusted_proxies, e))
		return err_wrap(e, "gateway.trusted_proxies");
	if (out->n && !behind_proxy)
		return err_set(e, ERR_CONFIG,
			       "gateway.trusted_proxies requires "
			       "gateway.forwarded or gateway.proxy_protocol");
	return behind_proxy && !out->n ? cidr_list_parse(out, "127.0.0.0/8, ::1", e) : 0;
}

static int check_gateway(const struct conf *c, struct err *e)
{
	struct cidr_list proxies;
	struct addr a;
	int rv = addr_parse(&a, c->gateway.listen, e);

	if (rv)
		return err_wrap(e, "gateway.listen");
	if (!*c->gateway.tls_cert != !*c->gateway.tls_key)
		return err_set(e, ERR_CONFIG,
			       "gateway.tls_cert and gateway.tls_key must be set together");
	if (!*c->gateway.tls_cert && !addr_is_loopback(&a) && !c->gateway.insecure)
		return err_set(e, ERR_CONFIG,
			       "gateway.listen = %s would serve "
			       "plain HTTP to the network: set "
			       "gateway.tls_cert and tls_key, or "
			       "gateway.insecure = yes behind a TLS proxy",
			       c->gateway.listen);
	if (c->web.development &&
	    (!addr_is_loopback(&a) || c->gateway.forwarded || c->gateway.proxy_protocol ||
	     strcmp(c->registration.provider, "log") != 0))
		return err_set(e, ERR_CONFIG,
			       "web.development requires a loopback gateway.listen and "
			       "registration.provider = log, and cannot be combined with "
			       "gateway.forwarded or gateway.proxy_protocol");
	return conf_trusted_proxies(c, &proxies, e);
}

static int check_registration(const struct conf *c, struct err *e)
{
	const char *provider = c->registration.provider;

	if (!*provider || !strcmp(provider, "log") ||
	    (!strcmp(provider, "webhook") && *c->registration.url) ||
	    (!strcmp(provider, "twilio") && *c->registration.secret && *c->registration.from))
		return 0;
	return err_set(e, ERR_CONFIG,
		       "cannot use registration.provider = %s: expected log, webhook with "
		       "registration.url, or twilio with registration.secret and registration.from",
		       provider);
}

static int check_kafka(const struct conf *c, struct err *e)
{
	const char *advertise = *c->kafka.advertise ? c->kafka.advertise : c->kafka.listen;
	struct addr a;

	if (!*c->kafka.tls_cert != !*c->kafka.tls_key)
		return err_set(e, ERR_CONFIG,
			       "kafka.tls_cert and kafka.tls_key must be set together");
	if (!*c->kafka.listen)
		return 0;
	if (addr_parse(&a, c->kafka.listen, e))
		return err_wrap(e, "kafka.listen");
	if (!*c->kafka.tls_cert && !addr_is_loopback(&a) && !c->kafka.insecure)
		return err_set(e, ERR_CONFIG,
			       "kafka.listen = %s would expose auditors' secrets to the network: "
			       "set kafka.tls_cert and tls_key, or kafka.insecure = yes behind a "
			       "TLS proxy",
			       c->kafka.listen);
	if (addr_parse(&a, advertise, e))
		return err_wrap(e, "kafka.advertise");
	if (!strcmp(a.host, "0.0.0.0") || !strcmp(a.host, "::"))
		return err_set(e, ERR_CONFIG,
			       "Kafka clients cannot connect to %s: set kafka.advertise to an "
			       "address of this node",
			       advertise);
	return 0;
}

static int check_admin(const struct conf *c, struct err *e)
{
	struct addr a;

	if (!*c->admin.listen)
		return 0;
	if (addr_parse(&a, c->admin.listen, e))
		return err_wrap(e, "admin.listen");
	if (!*c->tls.ca)
		return err_set(e, ERR_CONFIG, "admin.listen requires tls.ca, tls.cert and tls.key");
	return 0;
}

int conf_check(const struct conf *c, struct err *e)
{
	const char *p;
	int rv = conf_check_roles(c, e);

	if (!rv)
		rv = check_peers(c, e);
	if (!rv)
		rv = check_gateway(c, e);
	if (!rv && conf_has_role(c, ROLE_GATEWAY))
		rv = check_registration(c, e);
	if (!rv)
		rv = check_kafka(c, e);
	if (!rv)
		rv = check_admin(c, e);
	if (rv)
		return rv;
	for (p = c->node.cluster; *p; p++)
		if (!isalnum((unsigned char)*p) && (*p != '-' || p == c->node.cluster || !p[1]))
			return err_set(e, ERR_CONFIG,
				       "node.cluster \"%s\" must contain only letters, digits "
				       "and hyphens, and must not start or end with a hyphen",
				       c->node.cluster);
	if (!rack_name_valid(c->node.rack, strlen(c->node.rack)))
		return err_set(e, ERR_CONFIG,
			       "node.rack \"%s\" must contain only letters, digits, dots, "
			       "underscores and dashes",
			       c->node.rack);
	if (strcmp(c->node.log_format, "logfmt") != 0 && strcmp(c->node.log_format, "json") != 0)
		return err_set(e, ERR_CONFIG, "node.log_format must be logfmt or json, not \"%s\"",
			       c->node.log_format);
	if (c->journal.file_size % 4096)
		return err_set(e, ERR_CONFIG, "journal.file_size must be a multiple of 4096");
	if (c->journal.max < 2 * c->journal.file_size)
		return err_set(e, ERR_CONFIG,
			       "journal.max must be at least twice journal.file_size");
	if (c->disk.warn > c->disk.refuse || c->disk.refuse > c->disk.readonly)
		return err_set(e, ERR_CONFIG,
			       "the disk thresholds must satisfy disk.warn <= disk.refuse "
			       "<= disk.readonly");
	if (c->raft.election_timeout_ms < 3 * c->raft.heartbeat_interval_ms)
		return err_set(e, ERR_CONFIG,
			       "raft.election_timeout must be at "
			       "least three times raft.heartbeat_interval");
	return 0;
}

int conf_bootstrap_nodes(const struct conf *c, uint64_t *mask, struct err *e)
{
	*mask = 0;
	for (unsigned i = 0; i <= c->n_peers; i++) {
		uint64_t id = i < c->n_peers ? c->peer[i].id : c->node.id;

		if (id > BOOTSTRAP_ID_MAX)
			return err_set(e, ERR_CONFIG,
				       "node %llu cannot be an initial node of the cluster: a node "
				       "with an ID above %d must join later, and only nodes with "
				       "node.join may list it in [peers]",
				       (unsigned long long)id, BOOTSTRAP_ID_MAX);
		*mask |= 1ull << id;
	}
	return 0;
}
