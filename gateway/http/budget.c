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
#include "gateway/http/budget.h"
#include "gateway/http/parts.h"
#include "gateway/http/state.h"
#include "services/account/account.h"

#include <stdlib.h>

#define DEVICE_REQUESTS_MAX 64		 /* open requests */
#define DEVICE_BODY_BYTES_MAX (4u << 20) /* total size of their bodies */
#define TRANSFER_SHARE 4   /* a client may hold a quarter as many transfers as are free */
#define TRANSFERS_MAX 1024 /* concurrent uploads and downloads */
#define TRANSFER_FDS 3	   /* descriptors of a transfer, besides its connection */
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

struct http_budget {
	struct map usage; /* key of a device or client -> struct http_usage */
	uint32_t n_transfers;
};

/* The share of one request. */
struct http_reservation {
	struct http_usage *usage;     /* of the authenticated device, or NULL */
	struct http_usage *transfers; /* of the client, if this is a media transfer */
	uint64_t body_bytes;
	size_t block_bytes;
	bool delayed; /* its rejection has been held back */
};

struct http_budget *http_budget_new(void)
{
	return xcalloc(1, sizeof(struct http_budget));
}

void http_budget_free(struct http_budget *budget)
{
	map_release(&budget->usage);
	free(budget);
}

/* Counts one more request under `key`. */
static struct http_usage *acquire_usage(struct http *h, uint64_t key)
{
	struct http_usage *u = map_get(&h->budget->usage, key);

	if (!u) {
		u = xcalloc(1, sizeof *u);
		u->key = key;
		map_put(&h->budget->usage, key, u);
	}
	u->requests++;
	return u;
}

static void release_usage(struct http *h, struct http_usage **u)
{
	if (*u && --(*u)->requests == 0)
		free(map_del(&h->budget->usage, (*u)->key));
	*u = NULL;
}

uint64_t http_client(const struct http_req *r)
{
	return r->conn->sched.client->key;
}

bool http_has_device(const struct http_req *r)
{
	return r->reservation->usage;
}

uint64_t http_reserved_body(const struct http_req *r)
{
	return r->reservation->body_bytes;
}

void http_reserve_block(struct http_req *r, size_t size)
{
	if (r->reservation->block_bytes < size)
		r->reservation->block_bytes = size;
	http_report_buffers(r);
}

size_t http_block_size(const struct http_req *r)
{
	return r->reservation->block_bytes;
}

void http_report_buffers(struct http_req *r)
{
	const struct http_reservation *held = r->reservation;

	sched_set_buffered(&r->env->io->sched, &r->conn->sched,
			   held->body_bytes + held->block_bytes + http_state_bytes(r) +
				   r->reply.cap + (held->delayed ? HTTP_CONN_MEMORY : 0));
}

static void on_device_checked(struct router_call *c, int err, const struct fsm_result *res)
{
	const struct account_get_request *req = ROUTER_STATE(c, account_get_request);
	const uint64_t device[] = { req->account, req->device };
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
		struct account_get_request req = { .account = claims->account,
						   .device = claims->device };

		*ROUTER_STATE(c, account_get_request) = req;
		c->cb = on_device_checked;
		c->arg = h;
		AZ(router_start(h->env->router, c, account_get(&req, NULL)));
	}
	return false;
}

bool http_admit_device(struct http_req *r)
{
	const uint64_t device[] = { r->claims.account, r->claims.device };

	if (r->reservation->usage)
		return true;
	if (device_is_known_removed(r->conn->server, &r->claims)) {
		http_problem_status(r, ST_DEVICE_REMOVED);
		return false;
	}
	sched_assign(&r->env->io->sched, &r->conn->sched, r->claims.account);
	r->reservation->usage = acquire_usage(r->conn->server, xxh3(device, sizeof device));
	r->reservation->usage->body_bytes += r->reservation->body_bytes;
	/* A stolen token must not be able to block the signed request that revokes it. */
	if (r->reservation->usage->requests <= DEVICE_REQUESTS_MAX ||
	    r->route->auth == HTTP_AUTH_SIGNED)
		return true;
	http_rate_limited(r, "open-requests", RETRY_MS);
	return false;
}

bool http_reserve_body(struct http_req *r)
{
	if (r->reservation->usage) {
		/* Only the bytes already reserved are compared with the limit, so that a single
		 * body of any permitted size fits. */
		if (r->length > HTTP_BODY_SMALL &&
		    (r->reservation->usage->body_bytes >= DEVICE_BODY_BYTES_MAX ||
		     !sched_may_buffer(&r->env->io->sched, &r->conn->sched, r->length))) {
			http_rate_limited(r, "request-bodies", RETRY_MS);
			return false;
		}
		r->reservation->usage->body_bytes += r->length;
	}
	r->reservation->body_bytes = r->length;
	http_report_buffers(r);
	return true;
}

/* A client's limit shrinks with the number of free slots, so the last slots go to clients
 * that have none (dynamic thresholds: Choudhury and Hahne, IEEE/ACM ToN 1998). */
bool http_admit_transfer(struct http_req *r)
{
	struct http *h = r->conn->server;
	uint64_t used = io_slots_used(h->env->io), max = h->env->io->max_slots;
	uint64_t free_slots = used < max ? (max - used) / TRANSFER_FDS : 0;

	if (free_slots > TRANSFERS_MAX - h->budget->n_transfers)
		free_slots = TRANSFERS_MAX - h->budget->n_transfers;
	AZ(r->reservation->transfers);
	r->reservation->transfers = acquire_usage(h, http_client(r));
	if ((r->reservation->transfers->requests - 1ull) * TRANSFER_SHARE >= free_slots) {
		release_usage(h, &r->reservation->transfers);
		http_rate_limited(r, "transfers", RETRY_MS);
		return false;
	}
	h->budget->n_transfers++;
	h->env->io->reserved_fds += TRANSFER_FDS;
	http_reserve_block(r, HTTP_BLOCK);
	return true;
}

uint32_t http_transfers(const struct http *h)
{
	return h->budget->n_transfers;
}

static void release_reserved(struct http_req *r)
{
	if (r->reservation->usage)
		r->reservation->usage->body_bytes -= r->reservation->body_bytes;
	r->reservation->body_bytes = r->reservation->block_bytes = 0;
	if (r->reservation->transfers) {
		r->conn->server->budget->n_transfers--;
		r->env->io->reserved_fds -= TRANSFER_FDS;
	}
	release_usage(r->conn->server, &r->reservation->usage);
	release_usage(r->conn->server, &r->reservation->transfers);
}

void http_reservation_new(struct http_req *r)
{
	r->reservation = xcalloc(1, sizeof *r->reservation);
}

void http_reservation_free(struct http_req *r)
{
	release_reserved(r);
	free(r->reservation);
}

uint64_t http_rejection_delay_ms(struct http_req *r)
{
	uint64_t client = http_client(r), now_ms = http_now_ms(r);
	uint64_t delay_ms = r->env->conf->gateway.reject_delay_ms;

	/* The few probe slots must become free for the next probe. */
	if (r->reservation->delayed || !delay_ms || r->conn->in_probe_slot ||
	    !rate_limit_take(r->env->limits, &prompt_rejections, &client, sizeof client, now_ms,
			     NULL))
		return 0;
	r->reservation->delayed = true;
	/* A rejected upload must not keep its files and its lock while it waits. */
	http_state_release(r);
	release_reserved(r);
	http_report_buffers(r);
	metric_add(M_REJECTIONS_DELAYED, 1);
	/* Jitter spreads out the reconnections, and rounding lets requests share a wake-up. */
	delay_ms += rand_below(r->env->io->rand, delay_ms) + DELAY_STEP_MS;
	return delay_ms - (now_ms + delay_ms) % DELAY_STEP_MS;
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
	r->conn->close = true;
	http_rate_limited(r, failures.name, wait_ms);
}
