/* Schedules the gateway's client input fairly, and evicts when memory or connections run out. */
#include "base/alloc.h"
#include "base/crypto/hash.h"
#include "base/ipaddr.h"
#include "base/server/metric.h"
#include "gateway/limits/admission.h"
#include "gateway/limits/scheduler.h"

#include <stdlib.h>

#define ADDRESS_BIT (1ull << 63) /* never set in an account ID */
#define CEILING_TTL_US 1000000	 /* how long the memory ceiling applies after shed_memory() */

void sched_init(struct scheduler *s, struct clock *clock, uint64_t bytes_max, uint64_t seed)
{
	*s = (struct scheduler){ .clock = clock, .bytes_max = bytes_max, .seed = seed };
	list_init(&s->buffering);
	list_init(&s->crowded);
	list_init(&s->queue);
}

void sched_set_quota(struct scheduler *s, unsigned percent, uint64_t accounts)
{
	uint64_t us_per_s = percent * 10000ull;

	usage_rate_init(&s->quota, us_per_s, us_per_s * SCHED_QUOTA_BURST_S, accounts, s->seed);
}

void sched_release(struct scheduler *s)
{
	AZ(s->clients.len);
	map_release(&s->clients);
	usage_rate_release(&s->quota);
}

/* ---- clients ------------------------------------------------------------------ */

uint64_t sched_address_key(const struct scheduler *s, const uint8_t address[8])
{
	const struct hash_part parts[] = { { &s->seed, 8 }, { address, 8 } };

	return xxh3_parts(parts, 2) | ADDRESS_BIT;
}

uint64_t sched_sockaddr_key(const struct scheduler *s, const struct sockaddr *addr)
{
	struct in6_addr ip = ipaddr_from_sockaddr(addr);
	uint8_t address[8];

	admit_key(&ip, address);
	return sched_address_key(s, address);
}

static void attach_conn(struct scheduler *s, struct sched_conn *c, uint64_t key)
{
	struct sched_client *client = map_get(&s->clients, key);

	if (!client) {
		client = xcalloc(1, sizeof *client);
		client->key = key;
		list_init(&client->link);
		list_init(&client->conns);
		list_init(&client->waiting);
		map_put(&s->clients, key, client);
	}
	client->references++;
	client->bytes += c->bytes;
	c->client = client;
	if (c->evicted)
		return;
	list_append(&client->conns, &c->link);
	if (client->connections++ == SCHED_CONNECTIONS_KEPT)
		list_append(&s->crowded, &client->crowded);
}

static void uncount_conn(struct sched_conn *c)
{
	list_remove(&c->link);
	if (--c->client->connections == SCHED_CONNECTIONS_KEPT)
		list_remove(&c->client->crowded);
}

static void free_if_unused(struct scheduler *s, struct sched_client *client)
{
	if (client->references || client == s->running)
		return;
	map_del(&s->clients, client->key);
	free(client);
}

static void detach_conn(struct scheduler *s, struct sched_conn *c)
{
	c->client->bytes -= c->bytes;
	c->client->references--;
	if (!c->evicted)
		uncount_conn(c);
	free_if_unused(s, c->client);
	c->client = NULL;
}

void sched_add(struct scheduler *s, struct sched_conn *c, const struct sched_ops *ops, uint64_t key)
{
	*c = (struct sched_conn){ .ops = ops };
	list_init(&c->wait);
	attach_conn(s, c, key);
}

void sched_remove(struct scheduler *s, struct sched_conn *c)
{
	sched_cancel(c);
	sched_set_buffered(s, c, 0);
	detach_conn(s, c);
}

void sched_assign(struct scheduler *s, struct sched_conn *c, uint64_t key)
{
	if (c->client->key == key)
		return;
	AZ(sched_is_waiting(c));
	detach_conn(s, c);
	attach_conn(s, c, key);
}

/* ---- time --------------------------------------------------------------------- */

static void grant_quanta(struct scheduler *s, struct sched_client *client, uint64_t n)
{
	uint64_t us = n * SCHED_QUANTUM_US;

	client->debt_us -= us < client->debt_us ? us : client->debt_us;
	client->iteration = s->iteration;
}

static void charge_quota(struct scheduler *s, uint64_t key, uint64_t us, uint64_t start_us)
{
	if (us > SCHED_CHARGE_MAX_US)
		us = SCHED_CHARGE_MAX_US;
	if (!(key & ADDRESS_BIT))
		usage_rate_charge(&s->quota, key, (uint32_t)us, start_us / 1000);
}

void sched_charge_quota(struct scheduler *s, uint64_t key, uint64_t start_us)
{
	charge_quota(s, key, clock_us(s->clock) - start_us, start_us);
}

/* Returns false if the client must wait for its quota. */
static bool start_work(struct scheduler *s, struct sched_client *client)
{
	uint64_t now_us = clock_us(s->clock);
	uint64_t wait_us = usage_rate_wait_ms(&s->quota, client->key, now_us / 1000) * 1000;

	AZ(s->running);
	if (wait_us && !client->throttled)
		metric_add(M_ACCOUNTS_THROTTLED, 1);
	client->throttled = wait_us != 0;
	if (now_us + wait_us < s->queue_us)
		s->queue_us = now_us + wait_us;
	if (wait_us)
		return false;
	s->running = client;
	s->started_us = now_us;
	return true;
}

bool sched_begin(struct scheduler *s, struct sched_conn *c)
{
	struct sched_client *client = c->client;

	if (list_empty(&client->waiting)) {
		grant_quanta(s, client, s->iteration - client->iteration);
		if (client->debt_us < SCHED_QUANTUM_US && s->spent_us < SCHED_BUDGET_US &&
		    start_work(s, client))
			return true;
	}
	sched_defer(s, c);
	return false;
}

void sched_charge(struct scheduler *s, uint64_t us)
{
	s->running->debt_us += us;
	s->spent_us += us;
	charge_quota(s, s->running->key, us, s->started_us);
}

void sched_end(struct scheduler *s)
{
	struct sched_client *client = s->running;

	sched_charge(s, clock_us(s->clock) - s->started_us);
	s->running = NULL;
	free_if_unused(s, client);
}

bool sched_expired(const struct scheduler *s)
{
	return s->running->debt_us + clock_us(s->clock) - s->started_us >= SCHED_QUANTUM_US;
}

void sched_defer(struct scheduler *s, struct sched_conn *c)
{
	if (sched_is_waiting(c))
		return;
	if (list_empty(&c->client->waiting))
		list_append(&s->queue, &c->client->link);
	list_append(&c->client->waiting, &c->wait);
	s->queue_us = 0;
	metric_add(M_INPUT_DEFERRED, 1);
}

void sched_cancel(struct sched_conn *c)
{
	list_remove(&c->wait);
	if (list_empty(&c->client->waiting))
		list_remove(&c->client->link);
}

static void serve_client(struct scheduler *s, struct sched_client *client)
{
	list_remove(&client->link);
	list_append(&s->queue, &client->link);
	grant_quanta(s, client, 1);
	if (!start_work(s, client))
		return;
	while (!list_empty(&client->waiting) && !sched_expired(s)) {
		struct sched_conn *c = container_of(client->waiting.next, struct sched_conn, wait);

		sched_cancel(c);
		c->ops->resume(c);
	}
	sched_end(s);
}

/* Visits each waiting client at most once, until SCHED_BUDGET_US is spent. The clients that were
 * not reached come first in the next loop iteration. */
static void serve_queue(struct scheduler *s)
{
	struct list end;

	list_append(&s->queue, &end);
	s->queue_us = UINT64_MAX; /* lowered by start_work() */
	s->spent_us = 0;
	while (s->queue.next != &end && s->spent_us < SCHED_BUDGET_US)
		serve_client(s, container_of(s->queue.next, struct sched_client, link));
	s->spent_us = 0;
	list_remove(&end);
}

/* ---- memory and connections --------------------------------------------------- */

bool sched_may_buffer(const struct scheduler *s, const struct sched_conn *c, size_t bytes)
{
	return clock_us(s->clock) >= s->ceiling_until_us || c->client->bytes + bytes <= s->ceiling;
}

void sched_set_buffered(struct scheduler *s, struct sched_conn *c, size_t bytes)
{
	if (bytes == c->bytes || c->evicted)
		return;
	if (!c->bytes)
		list_append(&s->buffering, &c->buffering);
	else if (!bytes)
		list_remove(&c->buffering);
	s->bytes = s->bytes - c->bytes + bytes;
	c->client->bytes = c->client->bytes - c->bytes + bytes;
	c->bytes = bytes;
}

static void evict_conn(struct scheduler *s, struct sched_conn *c, const char *resource)
{
	metric_add_label(M_CONNECTIONS_EVICTED, resource, 1);
	sched_set_buffered(s, c, 0);
	uncount_conn(c);
	c->evicted = true;
	c->ops->evict(c);
}

/* Evicts connections of clients that buffer more bytes than a ceiling, and halves the ceiling
 * until enough is freed. The largest holders therefore lose connections first. Stopping well below
 * the budget keeps these scans rare. */
static void shed_memory(struct scheduler *s)
{
	uint64_t target = s->bytes_max - s->bytes_max / 8, ceiling = s->bytes;

	while (s->bytes > target) {
		ceiling /= 2;
		LIST_FOREACH_SAFE(l, &s->buffering) {
			struct sched_conn *c = container_of(l, struct sched_conn, buffering);

			if (c->client->bytes > ceiling && s->bytes > target)
				evict_conn(s, c, "memory");
		}
	}
	s->ceiling = ceiling;
	s->ceiling_until_us = clock_us(s->clock) + CEILING_TTL_US;
}

uint32_t sched_shed_connections(struct scheduler *s, uint32_t n)
{
	uint32_t ceiling = SCHED_CONNECTIONS_KEPT, closed = 0;

	LIST_FOREACH(l, &s->crowded) {
		const struct sched_client *client = container_of(l, struct sched_client, crowded);

		if (client->connections / 2 > ceiling)
			ceiling = client->connections / 2;
	}
	LIST_FOREACH_SAFE(l, &s->crowded) {
		struct sched_client *client = container_of(l, struct sched_client, crowded);

		for (; closed < n && client->connections > ceiling; closed++)
			evict_conn(s, container_of(client->conns.next, struct sched_conn, link),
				   "connections");
	}
	return closed;
}

void sched_run(struct scheduler *s)
{
	s->iteration++;
	serve_queue(s);
	if (s->bytes > s->bytes_max)
		shed_memory(s);
	metric_set(M_BUFFERED_BYTES, s->bytes);
}

uint64_t sched_deadline_us(const struct scheduler *s)
{
	if (s->bytes > s->bytes_max)
		return 0;
	return list_empty(&s->queue) ? UINT64_MAX : s->queue_us;
}
