/* Limits on what the HTTP requests of one client may occupy. They are checked when the
 * header arrives, before any of the body is buffered.
 *
 * The limits apply per device, not per account: the token of a removed device verifies
 * until it expires, and must not be able to lock the remaining devices out. The account as
 * a whole is bounded by the scheduler (scheduler.h). Media transfers and rejected requests may
 * have no token, so they are counted per account if there is one, and otherwise per address. */
#include "base/alloc.h"
#include "base/crypto/hash.h"
#include "base/server/metric.h"
#include "gateway/http/http_impl.h"
#include "gateway/http/state.h"

#include <stdlib.h>

#define DEVICE_REQUESTS_MAX 64		 /* open requests */
#define DEVICE_BODY_BYTES_MAX (4u << 20) /* total size of their bodies */
#define TRANSFER_SHARE 4	/* a client may hold a quarter as many transfers as are free */
#define TRANSFERS_MAX 1024	/* concurrent uploads and downloads */
#define TRANSFER_FDS 3		/* descriptors of a transfer, besides its connection */
#define SMALL_BLOCK (16u << 10) /* block size of a streamed response that is not a transfer */
#define RETRY_MS 1000
#define DELAY_STEP_MS 20

/* Two expiring sets of devices, kept in the rate limiter's bounded table. Taking the only token
 * adds a device to the set, and the refill removes it. */
static const struct rate_limit checked_devices = { "checked-devices", 1, 2000 };
static const struct rate_limit removed_devices = { "removed-devices", 1, 86400000 };

/* Rejections that a client receives without delay. */
static const struct rate_limit prompt_rejections = { "prompt-rejections", 100, 100 };

struct http_usage {
	uint64_t key;
	uint64_t body_bytes;
	uint32_t requests;
};

/* Counts one more request under `key`. */
static struct http_usage *acquire_usage(struct http *h, uint64_t key)
{
	struct http_usage *u = map_get(&h->usage, key);

	if (!u) {
		u = xcalloc(1, sizeof *u);
		u->key = key;
		map_put(&h->usage, key, u);
	}
	u->requests++;
	return u;
}

static void release_usage(struct http *h, struct http_usage **u)
{
	if (*u && --(*u)->requests == 0)
		free(map_del(&h->usage, (*u)->key));
	*u = NULL;
}

uint64_t http_client(const struct http_req *r)
{
	return r->conn->sched.client->key;
}

size_t http_block_size(const struct http_req *r)
{
	return r->transfers || r->on_data ? HTTP_BLOCK : SMALL_BLOCK;
}

void http_report_buffers(struct http_req *r)
{
	sched_set_buffered(
		&r->env->io->sched, &r->conn->sched,
		r->reserved + http_state_bytes(r) + r->reply.cap + (r->delayed ? MHD_MEMORY : 0) +
			(r->transfers || r->on_data || r->fill ? http_block_size(r) : 0));
}

static void on_device_checked(struct router_call *c, int err, const struct result *res)
{
	const uint64_t device[] = { c->query.account, c->query.device };
	struct http *h = c->arg;

	if (!err && res->status == ST_DEVICE_REMOVED)
		rate_limit_take(h->env->limits, &removed_devices, device, sizeof device,
				clock_ms(h->env->io->clock), NULL);
	router_free(h->env->router, c);
}

/* Handlers charge the account's rate limits before the shard rejects a removed device. To
 * stop such a device from using them up, each device that sends requests is looked up in the
 * background. */
static bool device_is_known_removed(struct http *h, const struct token_claims *claims)
{
	const uint64_t device[] = { claims->account, claims->device };
	uint64_t now_ms = clock_ms(h->env->io->clock);
	struct router_call *c;

	if (rate_limit_exhausted(h->env->limits, &removed_devices, device, sizeof device, now_ms))
		return true;
	if (rate_limit_take(h->env->limits, &checked_devices, device, sizeof device, now_ms, NULL))
		return false;
	c = router_alloc(h->env->router);
	if (c) {
		c->id = claims->account;
		c->cb = on_device_checked;
		c->arg = h;
		c->query = (struct query){ .type = QUERY_ACCOUNT,
					   .account = claims->account,
					   .device = claims->device };
		router_query(h->env->router, c);
	}
	return false;
}

bool http_admit_device(struct http_req *r)
{
	const uint64_t device[] = { r->claims.account, r->claims.device };

	if (r->usage)
		return true;
	if (device_is_known_removed(r->server, &r->claims)) {
		http_problem_status(r, ST_DEVICE_REMOVED);
		return false;
	}
	sched_assign(&r->env->io->sched, &r->conn->sched, r->claims.account);
	r->usage = acquire_usage(r->server, xxh3(device, sizeof device));
	r->usage->body_bytes += r->reserved;
	/* A stolen token must not be able to block the signed request that revokes it. */
	if (r->usage->requests <= DEVICE_REQUESTS_MAX || r->route->auth == HTTP_AUTH_SIGNED)
		return true;
	http_rate_limited(r, "open-requests", RETRY_MS);
	return false;
}

bool http_reserve_body(struct http_req *r)
{
	if (r->usage) {
		/* Only the bytes already reserved are compared with the limit, so that a single
		 * body of any permitted size fits. */
		if (r->length > HTTP_BODY_SMALL &&
		    (r->usage->body_bytes >= DEVICE_BODY_BYTES_MAX ||
		     !sched_may_buffer(&r->env->io->sched, &r->conn->sched, r->length))) {
			http_rate_limited(r, "request-bodies", RETRY_MS);
			return false;
		}
		r->usage->body_bytes += r->length;
	}
	r->reserved = r->length;
	http_report_buffers(r);
	return true;
}

/* A client's limit shrinks with the number of free slots, so the last slots go to clients
 * that have none (dynamic thresholds: Choudhury and Hahne, IEEE/ACM ToN 1998). */
bool http_admit_transfer(struct http_req *r)
{
	struct http *h = r->server;
	uint64_t used = io_slots_used(h->env->io), max = h->env->io->max_slots;
	uint64_t free_slots = used < max ? (max - used) / TRANSFER_FDS : 0;

	if (free_slots > TRANSFERS_MAX - h->n_transfers)
		free_slots = TRANSFERS_MAX - h->n_transfers;
	AZ(r->transfers);
	r->transfers = acquire_usage(h, http_client(r));
	if ((r->transfers->requests - 1ull) * TRANSFER_SHARE >= free_slots) {
		release_usage(h, &r->transfers);
		http_rate_limited(r, "transfers", RETRY_MS);
		return false;
	}
	h->n_transfers++;
	h->env->io->reserved_fds += TRANSFER_FDS;
	http_report_buffers(r);
	return true;
}

uint32_t http_transfers(const struct http *h)
{
	return h->n_transfers;
}

void http_release_budget(struct http_req *r)
{
	if (r->usage)
		r->usage->body_bytes -= r->reserved;
	r->reserved = 0;
	if (r->transfers) {
		r->server->n_transfers--;
		r->env->io->reserved_fds -= TRANSFER_FDS;
	}
	release_usage(r->server, &r->usage);
	release_usage(r->server, &r->transfers);
}

bool http_delay_rejection(struct http_req *r)
{
	uint64_t client = http_client(r), now_ms = http_now_ms(r);
	uint64_t delay_ms = r->env->conf->gateway.reject_delay_ms;

	if (r->delayed || !delay_ms || r->server->closing ||
	    !rate_limit_take(r->env->limits, &prompt_rejections, &client, sizeof client, now_ms,
			     NULL))
		return false;
	r->delayed = true;
	/* A rejected upload must not keep its files and its lock while it waits. */
	http_state_release(r);
	http_release_budget(r);
	http_report_buffers(r);
	metric_add(M_REJECTIONS_DELAYED, 1);
	/* Jitter spreads out the reconnections, and rounding lets requests share a wake-up. */
	delay_ms += rand_below(r->env->io->rand, delay_ms) + DELAY_STEP_MS;
	http_set_timer(r, delay_ms - (now_ms + delay_ms) % DELAY_STEP_MS, http_resume);
	return true;
}

/* Only failures are limited. Valid credentials work even when the limit is exhausted, or
 * one client could lock out all others that share its address. Closing the connection
 * discards pipelined requests, and gateway.connect_burst limits new connections. */
void http_auth_failed(struct http_req *r, const char *title, const char *detail)
{
	const struct rate_limit failures = { "auth-failures",
					     (uint32_t)r->env->conf->gateway.auth_failures, 1000 };
	uint64_t wait_ms = rate_limit_take(r->env->limits, &failures, &r->conn->address, 8,
					   http_now_ms(r), NULL);

	if (!wait_ms) {
		http_problem(r, 401, "token-invalid", title, detail);
		return;
	}
	r->close = true;
	http_rate_limited(r, failures.name, wait_ms);
}
