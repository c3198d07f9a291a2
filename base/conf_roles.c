/* The settings that select a process's roles, and that connect a worker to its cluster. */
#include "base/conf.h"
#include "base/os/addr.h"

#include <string.h>

/* Returns the next element of a comma-separated list and advances *list, or returns NULL. */
static const char *next_element(const char **list, int *len)
{
	const char *element = *list + strspn(*list, ", ");

	*len = (int)strcspn(element, ", ");
	*list = element + *len;
	return *len ? element : NULL;
}

static unsigned parse_role(const char *name, int len)
{
	static const char *const names[] = { "log", "gateway", "push", "media" };

	for (unsigned i = 0; i < sizeof names / sizeof *names; i++)
		if (!strncmp(names[i], name, (size_t)len) && !names[i][len])
			return 1u << i;
	return 0;
}

bool conf_has_role(const struct conf *c, unsigned roles)
{
	const char *list = c->node.roles, *name;
	int len;

	while ((name = next_element(&list, &len)))
		if (parse_role(name, len) & roles)
			return true;
	return false;
}

unsigned conf_shard_loops(const struct conf *c)
{
	uint64_t percent = conf_has_role(c, ROLE_GATEWAY) ? c->node.shard_loop_percent : 100;

	return conf_has_role(c, ROLE_LOG) ? (unsigned)((c->node.loops - 1) * percent / 100) : 0;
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
		if (!parse_role(name, len))
			return err_set(e, ERR_CONFIG,
				       "node.roles: unknown role \"%.*s\"; the roles are log, "
				       "gateway, push and media",
				       len, name);
	if (!conf_has_role(c, ~0u))
		return err_set(e, ERR_CONFIG, "node.roles names no role");
	return conf_has_role(c, ROLE_LOG) ? 0 : check_worker(c, e);
}
