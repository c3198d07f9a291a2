/* Defaults and validation of the load generator's options. */
#include "tools/quipu-bench/generator/options.h"

#include "base/alloc.h"
#include "client/delivery/upgrade.h"

#include <stdlib.h>
#include <string.h>

const struct options options_default = {
	.gateways = "127.0.0.1:8080",
	.admins = "data/admin.sock",
	.token_key = "data/token.key",
	.data = "data",
	.window = 1024,
	.warmup_ms = 1000,
	.stall_s = 60,
};

static int validate_addresses(const struct options *o, struct err *e)
{
	char *list, *save, *item;
	struct gateway_url u;
	int rv = 0;

	if (!o->admins[strspn(o->admins, ",")])
		return err_set(e, ERR_CONFIG, "--admin requires at least one socket");
	if (!o->gateways[strspn(o->gateways, ",")])
		return err_set(e, ERR_CONFIG, "--gateway requires at least one address");
	list = xstrdup(o->gateways);
	for (item = strtok_r(list, ",", &save); item && !rv; item = strtok_r(NULL, ",", &save)) {
		char *url = xasprintf("%s%s", strncmp(item, "ws://", 5) ? "ws://" : "", item);

		rv = gateway_url_parse(&u, url, e);
		if (!rv && *u.prefix) /* the load generators connect directly */
			rv = err_set(e, ERR_CONFIG, "invalid address %s: a path is not allowed",
				     item);
		free(url);
	}
	free(list);
	return rv ? err_wrap(e, "--gateway") : 0;
}

int options_validate(const struct options *o, const char *const *parts, struct err *e)
{
	if (o->only && parts) {
		while (*parts && strcmp(*parts, o->only) != 0)
			parts++;
		if (!*parts)
			return err_set(e, ERR_CONFIG, "--only: this benchmark has no part \"%s\"",
				       o->only);
	}
	return validate_addresses(o, e);
}
