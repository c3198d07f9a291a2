/* Generates and publishes the encryption keys of an invited user, so that others can send
 * messages to the user before the device first connects. */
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

#define PUBLISH_TIMEOUT_MS 15000

struct publish_state {
	bool timed_out;
	unsigned open_handles;
	char last_error[120];
};

static void on_error(void *arg, const char *reason)
{
	struct publish_state *p = arg;

	snprintf(p->last_error, sizeof p->last_error, "%s", reason);
}

static void on_timeout(uv_timer_t *t)
{
	((struct publish_state *)t->data)->timed_out = true;
}

static void on_closed(void *arg)
{
	((struct publish_state *)arg)->open_handles--;
}

static void on_timer_closed(uv_handle_t *h)
{
	((struct publish_state *)h->data)->open_handles--;
}

static int publish_keys(const struct profile *user, struct messenger *messenger, struct err *e)
{
	struct publish_state p = { .last_error = "the gateway did not respond in time" };
	struct messenger_uv_config cfg = {
		.messenger = messenger,
		.gateways = user->gateways,
		.n_gateways = user->n_gateways,
		.ca = user->ca,
		.token = user->token,
		.on_error = on_error,
		.arg = &p,
	};
	struct messenger_uv *io;
	uv_timer_t timer;
	uv_loop_t loop;
	int rv;

	AZ(uv_loop_init(&loop));
	cfg.loop = &loop;
	rv = messenger_uv_open(&io, &cfg, e);
	if (!rv) {
		AZ(uv_timer_init(&loop, &timer));
		timer.data = &p;
		uv_timer_start(&timer, on_timeout, PUBLISH_TIMEOUT_MS, 0);
		while (!messenger_ready(messenger) && !p.timed_out)
			uv_run(&loop, UV_RUN_ONCE);
		p.open_handles = 2;
		messenger_uv_close(io, on_closed, &p);
		uv_close((uv_handle_t *)&timer, on_timer_closed);
		while (p.open_handles)
			uv_run(&loop, UV_RUN_ONCE);
		if (!messenger_ready(messenger))
			rv = err_set(e, ERR_TIMEOUT, "%s", p.last_error);
	}
	uv_run(&loop, UV_RUN_DEFAULT);
	AZ(uv_loop_close(&loop));
	return rv;
}

int ctl_publish_keys(const struct profile *user, struct err *e)
{
	struct messenger_config cfg = { .account = user->account,
					.device = user->device,
					.clock = &clock_real,
					.rand = &rand_real };
	char *path = xasprintf("%s/device.log", user->home);
	struct store_file *store = NULL;
	struct vault *vault = NULL;
	struct messenger *messenger = NULL;
	int rv = store_file_open(&store, path, user->account, user->device, e);

	if (!rv)
		rv = keyfile_open(&vault, user->home, true, e);
	if (!rv) {
		cfg.vault = vault;
		cfg.store = store_file_store(store);
		rv = messenger_open(&messenger, &cfg, e);
	}
	if (!rv)
		rv = publish_keys(user, messenger, e);
	messenger_free(messenger);
	if (store_file_close(store, rv ? NULL : e) && !rv)
		rv = e->code;
	vault_free(vault);
	free(path);
	return rv;
}
