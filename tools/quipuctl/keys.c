/* What a new person needs at the server before his device has ever connected: its keys,
 * made in its home and published, so that others can write to it. */
#include "base/alloc.h"
#include "base/assert.h"
#include "client/uv/messenger.h"
#include "client/store/store_file.h"
#include "tools/lib/keyfile.h"
#include "tools/lib/profile.h"
#include "tools/quipuctl/ctl.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define PUBLISH_MS 15000

struct publishing {
	bool given_up;
	unsigned open;
	char why[120];
};

static void on_trouble(void *arg, const char *why)
{
	struct publishing *p = arg;

	snprintf(p->why, sizeof p->why, "%s", why);
}

static void on_limit(uv_timer_t *t)
{
	((struct publishing *)t->data)->given_up = true;
}

static void on_closed(void *arg)
{
	((struct publishing *)arg)->open--;
}

static void on_timer_closed(uv_handle_t *h)
{
	((struct publishing *)h->data)->open--;
}

static int publish(const struct profile *person, struct crypt *x, struct err *e)
{
	struct publishing p = { .why = "no answer in time" };
	struct crypt_os_config cfg = {
		.crypt = x,
		.gateways = person->gateways,
		.n_gateways = person->n_gateways,
		.ca = person->ca,
		.token = person->token,
		.trouble = on_trouble,
		.arg = &p,
	};
	struct crypt_os *os;
	uv_timer_t limit;
	uv_loop_t loop;
	int rv;

	AZ(uv_loop_init(&loop));
	cfg.loop = &loop;
	rv = crypt_os_open(&os, &cfg, e);
	if (!rv) {
		AZ(uv_timer_init(&loop, &limit));
		limit.data = &p;
		uv_timer_start(&limit, on_limit, PUBLISH_MS, 0);
		while (!crypt_ready(x) && !p.given_up)
			uv_run(&loop, UV_RUN_ONCE);
		p.open = 2;
		crypt_os_close(os, on_closed, &p);
		uv_close((uv_handle_t *)&limit, on_timer_closed);
		while (p.open)
			uv_run(&loop, UV_RUN_ONCE);
		if (!crypt_ready(x))
			rv = err_set(e, ERR_TIMEOUT, "%s", p.why);
	}
	uv_run(&loop, UV_RUN_DEFAULT);
	AZ(uv_loop_close(&loop));
	return rv;
}

int ctl_settle(const struct profile *person, struct err *e)
{
	struct crypt_config cfg = { .account = person->account,
				    .device = person->device,
				    .clock = &clock_real,
				    .rand = &rand_real };
	char *path = xasprintf("%s/device.log", person->home);
	struct store_file *store = NULL;
	struct vault *vault = NULL;
	struct crypt *x = NULL;
	int rv = store_file_open(&store, path, person->account, person->device, e);

	if (!rv)
		rv = keyfile_open(&vault, person->home, true, e);
	if (!rv) {
		cfg.vault = vault;
		cfg.store = store_file_store(store);
		rv = crypt_open(&x, &cfg, e);
	}
	if (!rv)
		rv = publish(person, x, e);
	crypt_free(x);
	if (store_file_close(store, rv ? NULL : e) && !rv)
		rv = e->code;
	vault_free(vault);
	free(path);
	return rv;
}
