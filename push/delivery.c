/* A sleeper that is due: is it to be woken, by whom, and what came of it. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/backoff.h"
#include "base/crypto/hash.h"
#include "base/logf.h"
#include "base/metric.h"
#include "push/consumer_impl.h"
#include "push/fsm.h"
#include "services/chat/inbox.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define FULL_MS 50     /* carriers that take no more are asked again */
#define LOOKS_MAX 1024 /* in one go */

/* What a carrier has, with its own copy of the place. */
struct flight {
	struct wake_job job;
	struct sleeper *sleeper;
	uint64_t registered_ms, begun_us;
	uint32_t unread;
	uint8_t place[];
};

void flight_end(struct wakes *k, struct sleeper *s, bool cancel)
{
	struct flight *f = s->flight;

	if (!f)
		return;
	if (cancel)
		k->waker->out->cancel(k->waker->out, &f->job);
	k->waker->flying--;
	s->flight = NULL;
	free(f);
}

/* ---- what came of it --------------------------------------------------------------- */

void sleeper_wait(struct sleeper *s, uint64_t due_ms)
{
	s->state = SLEEP_WAITS;
	consumer_schedule(s->of->task.consumer, &s->timer, due_ms);
}

void sleeper_tell(struct sleeper *s, enum sleeper_outcome o)
{
	s->state = SLEEP_TOLD;
	if (s->edge == UINT64_MAX)
		s->edge = s->newest;
	s->told = (struct sleeper_told){ .account = s->account,
					 .device = s->device,
					 .outcome = o,
					 .n = s->n,
					 .newest = s->newest,
					 .unread = o == SLEEPER_LATE ? s->unread : s->sent,
					 .tries = s->tries,
					 .since_ms = s->since_ms };
	list_remove(&s->timer.link);
	list_append(&s->of->told, &s->timer.link);
	consumer_wake(s->of->task.consumer);
}

/* Records up to there need nobody any more; those behind them have a hold of their own. */
void holds_move(struct sleeper *s)
{
	span_release(&s->span);
	s->span = s->later;
	s->later = NULL;
	s->edge = s->span ? s->newest : UINT64_MAX;
}

/* All that there is by now is under way together, and the older hold is for all of it. */
static void holds_join(struct sleeper *s)
{
	if (s->span) {
		span_release(&s->later);
	} else {
		s->span = s->later;
		s->later = NULL;
	}
	s->edge = s->newest;
}

/* It has them all, or there is nowhere to wake it. */
static void sleeper_done(struct sleeper *s)
{
	if (s->late)
		sleeper_tell(s, SLEEPER_CAME);
	else
		sleeper_free(s);
}

static void dead(struct sleeper *s, const char *why)
{
	struct waker *w = s->of->waker;
	uint64_t now = clock_ms(w->consumer.clock);

	free(s->why);
	s->why = xstrdup(why);
	sleeper_tell(s, SLEEPER_DEAD);
	s->told.why = s->why;
	s->told.why_len = (uint32_t)min_u64(strlen(why), SLEEPER_WHY_MAX);
	if (now < w->log_abandoned_ms)
		return;
	w->log_abandoned_ms = now + 10000;
	log_event(LOG_WARN, "push_abandoned", "shard=%u tries=%u why=%s", s->of->task.shard,
		  s->tries, log_quote(why));
}

/* Exponential backoff, but no shorter than the delay that the provider requested. */
static uint64_t retry_delay_ms(struct waker *w, unsigned attempts, uint32_t requested_ms)
{
	uint64_t ms = backoff_delay(w->cfg.retry_ms, w->cfg.retry_max_ms, attempts - 1);

	return backoff_jitter_up(max_u64(ms, requested_ms), w->consumer.rand);
}

static void later(struct sleeper *s, uint32_t retry_ms, const char *why)
{
	struct waker *w = s->of->waker;
	uint64_t expiry_ms = clock_expiry_ms(w->consumer.clock);

	s->tries++;
	if (!s->since_ms)
		s->since_ms = clock_wall_ms(w->consumer.clock);
	if (s->tries >= w->cfg.tries ||
	    (expiry_ms > s->since_ms && expiry_ms - s->since_ms >= WAKE_DEAD_MS)) {
		dead(s, why);
		return;
	}
	s->timer.due_ms = clock_ms(w->consumer.clock) + retry_delay_ms(w, s->tries, retry_ms);
	/* The row tells of all that came meanwhile, too. */
	holds_join(s);
	sleeper_tell(s, SLEEPER_LATE);
}

static void on_sent(struct wake_job *j, enum wake_outcome o, uint32_t retry_ms, uint64_t gone_ms,
		    const char *why)
{
	static const char *const names[] = { "sent", "gone", "refused", "later" };
	struct flight *f = container_of(j, struct flight, job);
	struct sleeper *s = f->sleeper;
	struct waker *w = s->of->waker;
	uint64_t registered = f->registered_ms;
	uint32_t unread = f->unread;
	char text[SLEEPER_WHY_MAX + 1];

	snprintf(text, sizeof text, "%s", why ? why : "");
	metric_add_label(M_PUSH_ATTEMPTS, names[o], 1);
	metric_observe_us(M_PUSH_DISPATCH_SECONDS, clock_us(w->consumer.clock) - f->begun_us);
	flight_end(s->of, s, false);
	/* It was registered after the carrier had given it up: it may not know yet. */
	if (o == WAKE_GONE && gone_ms && registered >= gone_ms)
		o = WAKE_LATER;
	switch (o) {
	case WAKE_SENT:
		s->unread -= unread;
		sleeper_tell(s, SLEEPER_WOKEN);
		break;
	case WAKE_GONE:
		sleeper_tell(s, SLEEPER_GONE);
		s->told.registered_ms = registered;
		break;
	case WAKE_REFUSED:
		dead(s, text);
		break;
	case WAKE_LATER:
		later(s, retry_ms, text);
		break;
	}
}

/* ---- sending ----------------------------------------------------------------------- */

void wake_id(const uint8_t salt[16], uint32_t shard, uint64_t account, uint32_t device, uint64_t n,
	     uint8_t id[16])
{
	uint8_t b[40], hash[SHA256_LEN];

	memcpy(b, salt, 16);
	put_u32(b + 16, shard);
	put_u64(b + 20, account);
	put_u32(b + 28, device);
	put_u64(b + 32, n);
	sha256(b, sizeof b, hash);
	memcpy(id, hash, 16);
}

/* ERR_FULL: later; else it is on its way, in one way or the other. */
static int sleeper_send(struct sleeper *s, const struct machine_sleeper *who, bool urgent)
{
	struct waker *w = s->of->waker;
	uint64_t wall = clock_wall_ms(w->consumer.clock), before = s->n;
	const uint8_t *place;
	struct flight *f;
	uint32_t len;
	int rv;

	place = machine_place(s->of->task.fsm, s->account, s->device, &len);
	if (!place) {
		sleeper_done(s);
		return 0;
	}
	/* What had no answer may have been shown: the same again, by the same id.  Where there
	 * is more by now, one alert is for all of it. */
	s->n = s->newest;
	f = xcalloc(1, sizeof *f + len);
	memcpy(f->place, place, len);
	f->sleeper = s;
	f->registered_ms = who->registered_ms;
	f->begun_us = clock_us(w->consumer.clock);
	f->unread = s->unread;
	f->job = (struct wake_job){
		.place = f->place, .place_len = len, .urgent = urgent, .done = on_sent
	};
	wake_id(who->salt, s->of->task.shard, s->account, s->device, s->n, f->job.id);
	s->sent = s->unread + (who->cursor < who->n ? who->unread : 0);
	s->sent = (uint32_t)min_u64(s->sent, s->newest - who->cursor);
	f->job.badge = s->sent;
	if (wall > s->until_ms) /* the record has expired only by an untrusted clock */
		wall = min_u64(clock_expiry_ms(w->consumer.clock), s->until_ms);
	f->job.ttl_s = (uint32_t)min_u64((s->until_ms - wall) / 1000 + 1, WAKE_TTL_MAX_S);
	rv = w->out->send(w->out, &f->job);
	if (rv) {
		free(f);
		if (rv == ERR_FULL)
			s->n = before;
		else
			dead(s, "there is no carrier for such places ([push])");
		return rv == ERR_FULL ? rv : 0;
	}
	metric_observe_us(M_PUSH_QUEUE_SECONDS, f->begun_us > s->timer.due_ms * 1000 ?
							f->begun_us - s->timer.due_ms * 1000 :
							0);
	s->flight = f;
	w->flying++;
	s->state = SLEEP_FLIES;
	s->want_ms = s->quiet_ms = UINT64_MAX;
	holds_join(s);
	return 0;
}

static const struct machine_sleeper *who_is(struct sleeper *s, struct machine_sleeper *all)
{
	unsigned n = machine_sleepers(s->of->task.fsm, s->account, all), i;

	for (i = 0; i < n; i++)
		if (all[i].device == s->device)
			return &all[i];
	return NULL;
}

/* It is due: does it still have to be woken, and now? */
static int sleeper_look(struct sleeper *s, uint64_t now_ms)
{
	const struct wake_config *c = &s->of->waker->cfg;
	struct machine_sleeper all[DEVICES_MAX];
	const struct machine_sleeper *who = who_is(s, all);

	if (!who || who->cursor >= s->newest || who->n >= s->newest ||
	    clock_expiry_ms(s->of->task.consumer->clock) >= s->until_ms) {
		sleeper_done(s);
		return 0;
	}
	if (who->cursor > s->cursor) { /* it is alive, if slow */
		s->cursor = who->cursor;
		s->deaf_ms = now_ms + c->deaf_ms;
		if (s->edge == UINT64_MAX)
			s->edge = s->newest;
		else if (s->cursor >= s->edge)
			holds_move(s);
	}
	if (inbox_device_connected(s->of->task.consumer->node, s->of->task.shard, s->account,
				   s->device) &&
	    now_ms < s->deaf_ms) {
		sleeper_wait(s, min_u64(now_ms + max_u64(c->grace_ms, 1000), s->deaf_ms));
		return 0;
	}
	if (who->cursor >= s->loud && s->quiet_ms != UINT64_MAX && now_ms < s->quiet_ms) {
		sleeper_wait(s, s->quiet_ms);
		return 0;
	}
	return sleeper_send(s, who, who->cursor < s->loud);
}

/* Not while the node leaves: the next leader would not hear what came of it. */
bool wakes_go(struct consumer *consumer)
{
	struct waker *w = container_of(consumer, struct waker, consumer);
	unsigned budget = LOOKS_MAX;

	while (!list_empty(&consumer->due) && !consumer_is_draining(consumer) &&
	       w->flying < w->cfg.flying && !consumer_must_wait(consumer, w->full_ms)) {
		uint64_t now_ms = clock_ms(consumer->clock);
		struct list *l;

		if (!budget--) { /* let the event loop serve connected clients first */
			consumer_wake(consumer);
			return false;
		}
		l = list_pop(&consumer->due);
		if (sleeper_look(container_of(l, struct sleeper, timer.link), now_ms)) {
			list_prepend(&consumer->due, l);
			w->full_ms = now_ms + FULL_MS;
		}
	}
	return budget < LOOKS_MAX;
}
