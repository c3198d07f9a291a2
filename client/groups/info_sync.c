/* The groups module: gets each group's info and table key (group_info.h) to every
 * member's devices.
 *
 * The device that sets the info, or adds members, announces it in a CONTENT_GROUP message. A device
 * that still lacks the current info sends a CONTENT_GROUP_QUERY to a few members, which respond
 * with CONTENT_GROUP_ANSWER. Both travel one-to-one, so their number does not grow with the group.
 *
 * Nothing is sent about a pending invitation. A device that is new to the group queries at once.
 * After another member's change it first waits for the announcement, for a random time that grows
 * with the group. */
#include "base/alloc.h"
#include "base/map.h"
#include "base/token_bucket.h"
#include "client/contacts/contact_list.h"
#include "client/contacts/group_info.h"
#include "client/contacts/names.h"
#include "client/groups/info_sync.h"
#include "client/groups/member_profiles.h"
#include "client/runtime/runtime.h"
#include "client/timeline/exchange/group_changes.h"
#include "client/timeline/model/consent.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define GRACE_MS 30000		/* wait for an announcement */
#define GRACE_PER_MEMBER_MS 200 /* limit of the random addition to that wait */
#define QUERY_BACKOFF_MS 60000	/* after the first round; it quadruples */
#define QUERY_BACKOFF_MAX_MS (7 * 86400000ull)
#define QUERY_TARGETS_MAX 3 /* members per round */
#define EAGER_QUERIES 3	    /* rounds that a member's message can bring forward */
#define QUERY_TTL_S (7 * 86400)
/* Info with extras is not announced if there are more than this many members for each new one. */
#define EXTRAS_FANOUT_MAX 32

#define INTRODUCTIONS_MAX 16 /* admins that get the profile of an account that asks to join */

#define QUERIES_MAX 512		    /* received queries that wait or are remembered */
#define SENDER_QUERIES_MAX 32	    /* those of one account */
#define OUTSIDER_QUERIES_MAX 64	    /* the queue takes no more from accounts that are not members */
#define INVITATION_CHECK_MS 10000   /* between checks whether a query's group was accepted */
#define REPEAT_US (30 * 1000000ull) /* between answers to one device about one group */
#define ANSWER_BURST 200	    /* answers to other accounts at once */
#define ANSWER_US (30 * 1000000ull) /* refill interval of that limit */
#define PICTURE_US (900 * 1000000ull) /* likewise for those with a picture, which cost quota */

/* A received query. */
struct query {
	uint64_t group, account, epoch;
	uint32_t device;
	bool fetching;	     /* the group's changes were requested for it */
	uint64_t handled_us; /* 0 while it waits */
};

/* An announcement in the outbox. Its sender key is queued later, so it counts as sent once the
 * messages that were queued when it settled have settled too. */
struct announcement {
	uint64_t seq;
	size_t remaining; /* 0 until it has settled */
};

struct group_module {
	struct map announcements; /* by group */
	struct query *queries;
	size_t n_queries;
	uint64_t answers_us, pictures_us; /* token buckets */
	bool waiting;	  /* work is due, but waits for the inbox or for group changes */
	uint64_t next_ms; /* the earliest query_ms, or 0 */
};

static bool may_read(const struct groupstate *s, uint64_t account)
{
	return s && groupstate_role(s, account) && !groupstate_unapproved(s, account);
}

/* Adds those parts of the info to a message that are current, and returns false if there are none.
 * Without `extras`, which the caller wipes, it adds only the table key. */
static bool attach_info(struct quipu *q, const struct groupstate *s, struct content *c,
			struct buf *extras)
{
	const struct group_info *info = group_info_find(q, s->group);
	struct group_details d;

	if (info && group_info_table_key(info, s) == info->table_key)
		c->table_key = bytes_of(info->table_key, sizeof info->table_key);
	if (!info || !extras || !group_info_is_current(info, s))
		return c->table_key.len;
	group_info_get(q, info, &d, extras);
	c->text = d.title;
	c->data = d.key;
	c->picture = d.picture;
	c->description = d.description;
	return true;
}

/* ---- Announcing -------------------------------------------------------------------------- */

void groups_save_draft(struct quipu *q, uint64_t group, const struct group_details *d)
{
	struct buf b = BUF_INIT;

	group_details_encode(d, &b);
	db_value_put(q->db, DB_VALUE_GROUP_DRAFT, group, b.data, b.len);
	prim_wipe_buf(&b);
}

static void apply_draft(struct quipu *q, struct group_info *info, const struct groupstate *s)
{
	struct buf b = BUF_INIT;
	struct group_details d;

	if (db_value_get(q->db, DB_VALUE_GROUP_DRAFT, info->id, &b) == 0 &&
	    group_details_decode(&d, buf_bytes(&b)) && group_details_match(&d, s)) {
		info->flags |= GROUP_ANNOUNCE;
		names_set_group_info(q, info, &d, 0);
		db_value_put(q->db, DB_VALUE_GROUP_DRAFT, info->id, NULL, 0);
	}
	prim_wipe_buf(&b);
}

static void track_announcement(struct quipu *q, uint64_t group, uint64_t seq)
{
	struct announcement *a = xcalloc(1, sizeof *a);

	a->seq = seq;
	free(map_put(&q->groups->announcements, group, a));
}

/* Sends this account's profile key to the admins, whose approval it is waiting for. */
static void introduce(struct quipu *q, const struct groupstate *s)
{
	unsigned sent = 0;
	uint64_t seq;

	for (uint32_t i = 0; i < s->n && sent < INTRODUCTIONS_MAX; i++) {
		struct content c = { .kind = CONTENT_INTRODUCTION };

		if (s->roles[i] != GROUP_ROLE_ADMIN || contacts_is_blocked(q, s->members[i]))
			continue;
		runtime_prepare_outgoing(q, s->members[i], &c);
		if (!c.profile_version ||
		    sessions_send(q->sessions, s->members[i], &c, 0, &seq, NULL))
			continue;
		track_announcement(q, s->group, seq);
		sent++;
	}
}

/* If the outbox is full, the members fall back on queries. */
static void announce(struct quipu *q, struct group_info *info, const struct groupstate *s)
{
	struct content c = { .kind = CONTENT_GROUP };
	struct buf extras = BUF_INIT;
	uint64_t seq;

	runtime_prepare_outgoing(q, info->id, &c);
	if (s && groupstate_is_waiting(s, q->account))
		introduce(q, s);
	if (may_read(s, q->account) &&
	    attach_info(q, s, &c, info->flags & GROUP_ANNOUNCE ? &extras : NULL) &&
	    sessions_send(q->sessions, info->id, &c, 0, &seq, NULL) == 0)
		track_announcement(q, info->id, seq);
	prim_wipe_buf(&extras);
	info->flags &= (uint8_t)~(GROUP_ANNOUNCE | GROUP_ANNOUNCE_KEY);
	group_info_save(q, info);
}

static void on_settled(struct quipu *q, const struct client_settled *settled)
{
	MAP_FOREACH(slot, &q->groups->announcements) {
		struct announcement *a = slot->val;

		if (a->seq == settled->id)
			a->remaining = delivery_outbox_unblocked(q->engine) + 1;
		else if (a->remaining > 1)
			a->remaining--;
	}
}

bool groups_announcing(struct quipu *q, uint64_t group)
{
	const struct announcement *a = map_get(&q->groups->announcements, group);
	const struct group_info *info = group_info_find(q, group);

	if (a && (a->remaining == 1 || delivery_outbox_unblocked(q->engine) == 0)) {
		free(map_del(&q->groups->announcements, group));
		a = NULL;
	}
	return a || (info && info->flags & GROUP_ANNOUNCE);
}

/* ---- Querying ---------------------------------------------------------------------------- */

/* Restarts the queries. The first round is skipped if the info is current by then. */
static void schedule_query(struct quipu *q, struct group_info *info, uint64_t delay_ms)
{
	uint64_t at = runtime_steady_ms(q) + delay_ms;

	if (!info->query_ms || at < info->query_ms)
		info->query_ms = at;
	info->queries = 0;
}

static uint64_t grace_ms(struct quipu *q, const struct group_info *info, const struct groupstate *s)
{
	if (info->flags & GROUP_REFETCH)
		return 0;
	return GRACE_MS + rand_below(q->rand, (uint64_t)s->n * GRACE_PER_MEMBER_MS + 1);
}

static bool contains(const uint64_t *ids, size_t n, uint64_t id)
{
	while (n--)
		if (ids[n] == id)
			return true;
	return false;
}

/* Chooses one more member in each round: the likely source, an admin, then random members. */
static size_t choose_targets(struct quipu *q, const struct group_info *info,
			     const struct groupstate *s, uint64_t targets[QUERY_TARGETS_MAX])
{
	size_t n = 0,
	       max = info->queries < QUERY_TARGETS_MAX ? info->queries + 1u : QUERY_TARGETS_MAX;
	uint32_t start = s->n ? (uint32_t)rand_below(q->rand, s->n) : 0, i, pass;
	bool include_self = sessions_has_other_devices(q->sessions);

	if (info->source == q->account ?
		    include_self :
		    may_read(s, info->source) && !contacts_is_blocked(q, info->source))
		targets[n++] = info->source;
	for (pass = info->queries ? 1 : 0; pass < 2; pass++)
		for (i = 0; i < s->n && n < max; i++) {
			uint32_t at = (start + i) % s->n;
			uint64_t account = s->members[at];

			if ((pass || s->roles[at] == GROUP_ROLE_ADMIN) &&
			    s->identities[at].list_epoch &&
			    (account != q->account || include_self) &&
			    !contains(targets, n, account) && !contacts_is_blocked(q, account))
				targets[n++] = account;
		}
	return n;
}

static void send_queries(struct quipu *q, struct group_info *info, const struct groupstate *s)
{
	uint64_t targets[QUERY_TARGETS_MAX], seq;
	uint64_t delay_ms = (uint64_t)QUERY_BACKOFF_MS
			    << 2 * (info->queries < 8 ? info->queries : 8);
	size_t n = choose_targets(q, info, s, targets);

	while (n--) {
		struct content c = { .kind = CONTENT_GROUP_QUERY,
				     .group = info->id,
				     .version = s->epoch };

		sessions_send(q->sessions, targets[n], &c, QUERY_TTL_S, &seq, NULL);
	}
	if (info->queries < UINT8_MAX)
		info->queries++;
	info->query_ms = runtime_steady_ms(q) +
			 (delay_ms < QUERY_BACKOFF_MAX_MS ? delay_ms : QUERY_BACKOFF_MAX_MS);
	group_info_save(q, info);
}

/* The sender of a message is online, and its own announcement would have come first. */
static void on_member_active(struct quipu *q, uint64_t group, uint64_t sender)
{
	struct group_info *info = group_info_find(q, group);

	if (info && (info->flags & (GROUP_DENIED | GROUP_REFETCH)) == GROUP_DENIED) {
		info->flags |= GROUP_REFETCH;
		group_info_save(q, info);
	}
	if (!info || !info->query_ms || (info->queries && info->source == sender) ||
	    (!info->queries && info->author != sender && info->query_ms > runtime_steady_ms(q)))
		return;
	info->source = sender;
	if (info->queries < EAGER_QUERIES)
		info->query_ms = runtime_steady_ms(q);
	group_info_save(q, info);
}

/* The signed state authorizes the info, so it does not matter which member supplies it. */
static void on_info(struct quipu *q, uint64_t group, const struct content *c)
{
	const struct group_details d = { c->data, c->text, c->picture, c->description };
	const struct groupstate *s = sessions_group_state(q->sessions, group);
	struct group_info *info = group_info_find(q, group);

	if (!s || !info)
		return;
	if (!group_info_table_key(info, s) && group_info_set_table_key(info, s, c->table_key))
		group_info_save(q, info);
	if (group_info_is_current(info, s) || !group_details_match(&d, s))
		return;
	names_set_group_info(q, info, &d,
			     info->author == q->account || contacts_is_saved(q, info->author) ? 0 :
												1);
}

/* ---- Answering --------------------------------------------------------------------------- */

static void on_query(struct quipu *q, const struct client_record *r, const struct content *c)
{
	struct group_module *g = q->groups;
	bool member = sessions_group_has_member(q->sessions, c->group, r->from);
	size_t i, of_sender = 0;

	if (!group_info_find(q, c->group) || !timeline_is_accepted(q, c->group))
		return;
	for (i = 0; i < g->n_queries;) {
		const struct query *other = &g->queries[i];

		if (other->handled_us && clock_us(q->clock) > other->handled_us + REPEAT_US)
			g->queries[i] = g->queries[--g->n_queries];
		else if (other->group == c->group && other->account == r->from &&
			 other->device == r->device &&
			 (!other->handled_us || other->epoch >= c->version))
			return;
		else
			of_sender += g->queries[i++].account == r->from;
	}
	if (g->n_queries >= (member ? QUERIES_MAX : OUTSIDER_QUERIES_MAX) ||
	    (of_sender >= SENDER_QUERIES_MAX && r->from != q->account))
		return;
	g->queries = xrealloc(g->queries, (g->n_queries + 1) * sizeof *g->queries);
	g->queries[g->n_queries++] = (struct query){
		.group = c->group, .account = r->from, .device = r->device, .epoch = c->version
	};
}

static bool take_answer_token(struct quipu *q, const struct content *answer)
{
	struct group_module *g = q->groups;

	return !token_bucket_take(answer->picture.len ? &g->pictures_us : &g->answers_us,
				  clock_us(q->clock), ANSWER_BURST,
				  answer->picture.len ? PICTURE_US : ANSWER_US);
}

static void send_answer(struct quipu *q, const struct query *query, const struct groupstate *s)
{
	struct content c = { .kind = CONTENT_GROUP_ANSWER, .group = s->group };
	struct buf extras = BUF_INIT;
	uint64_t seq;

	if (attach_info(q, s, &c, &extras) &&
	    (query->account == q->account || take_answer_token(q, &c)))
		sessions_send(q->sessions, query->account, &c, 0, &seq, NULL);
	prim_wipe_buf(&extras);
}

/* Returns false if the query must wait. It may have overtaken the change that added its sender. */
static bool handle_query(struct quipu *q, struct query *query)
{
	const struct groupstate *s = sessions_group_state(q->sessions, query->group);
	enum sessions_group_status status;

	if (s && s->epoch < query->epoch && !query->fetching) {
		query->fetching = true;
		sessions_on_group_notice(q->sessions, query->group, NULL, 0);
	}
	status = sessions_group_status(q->sessions, query->group);
	if (status == SESSIONS_GROUP_CURRENT && s && s->epoch >= query->epoch &&
	    may_read(s, q->account) &&
	    sessions_group_has_member(q->sessions, s->group, query->account) &&
	    !contacts_is_blocked(q, query->account))
		send_answer(q, query, s);
	return status != SESSIONS_GROUP_FETCHING;
}

/* ---- Group changes ----------------------------------------------------------------------- */

static void report_unapproved(struct quipu *q, const struct groupchange *c)
{
	const char *name = c->actor == q->account ? "you" : names_get(q, c->actor);
	struct quipu_error error;
	char id[17];

	snprintf(id, sizeof id, "%016" PRIx64, c->actor);
	runtime_fail(&error, QUIPU_ERR_DENIED, "approval",
		     "%s re-registered according to the server, and must be approved to read and "
		     "write again",
		     name ? name : id);
	runtime_emit(q, &(struct quipu_event){
				.type = QUIPU_EVENT_SECURITY, .id = c->group, .error = &error });
}

static void on_change(struct quipu *q, const struct groupchange *c)
{
	const struct groupstate *s = sessions_group_state(q->sessions, c->group);
	struct group_info *info = group_info_find_or_add(q, c->group);
	bool own = sessions_change_is_own(q->sessions, c), about_self = c->actor == q->account;
	bool targeted = contains(c->targets, c->n, q->account);

	info->flags &= (uint8_t)~GROUP_DENIED;
	switch (c->action) {
	case GROUPCHANGE_CREATE:
	case GROUPCHANGE_TITLE:
		info->author = info->source = c->actor;
		schedule_query(q, info, grace_ms(q, info, s));
		if (own)
			apply_draft(q, info, s);
		break;
	case GROUPCHANGE_REKEY:
		info->source = c->actor;
		schedule_query(q, info, grace_ms(q, info, s));
		break;
	case GROUPCHANGE_ADD:
	case GROUPCHANGE_APPROVE:
		if (own && c->device == q->device &&
		    (!(info->flags & GROUP_HAS_EXTRAS) || s->n <= c->n * EXTRAS_FANOUT_MAX))
			info->flags |= GROUP_ANNOUNCE;
		if (targeted && c->action == GROUPCHANGE_ADD)
			info->author = c->actor;
		if (targeted) {
			info->source = c->actor;
			schedule_query(q, info, grace_ms(q, info, s));
		}
		break;
	case GROUPCHANGE_JOIN:
	case GROUPCHANGE_DEVICE:
	case GROUPCHANGE_REREGISTERED:
		if (c->action == GROUPCHANGE_JOIN && own && c->device == q->device &&
		    groupstate_is_waiting(s, q->account))
			info->flags |= GROUP_ANNOUNCE;
		if (about_self && (c->action == GROUPCHANGE_DEVICE || info->source == q->account))
			info->source = c->action == GROUPCHANGE_DEVICE ? q->account : 0;
		if (about_self)
			schedule_query(q, info, 0);
		if (c->action == GROUPCHANGE_REREGISTERED && !groupstate_is_waiting(s, c->actor) &&
		    sessions_group_has_this_device(q->sessions, c->group))
			report_unapproved(q, c);
		break;
	default:
		break;
	}
	member_profiles_on_change(q, info, c);
	group_info_save(q, info);
	runtime_emit_change(q, QUIPU_EVENT_PROFILE, c->group);
}

/* The lost records may have included changes and announcements of any group. */
static void on_gap(struct quipu *q)
{
	const struct group_table *t = group_table(q);
	size_t i;

	for (i = 0; i < t->n; i++) {
		struct group_info *info = t->items[i];
		const struct groupstate *s = runtime_group_state(q, info->id);

		info->refetching = false;
		if (!s || !groupstate_role(s, q->account) || info->flags & GROUP_REFETCH)
			continue;
		info->flags |= GROUP_REFETCH;
		if (info->query_ms && !info->queries)
			schedule_query(q, info, 0);
		group_info_save(q, info);
	}
}

/* The announcements of the lost changes are lost too, and their author may not be online again to
 * answer a query. */
static void on_restore(struct quipu *q, uint64_t since_ms)
{
	const struct group_table *t = group_table(q);

	on_gap(q);
	for (size_t i = 0; i < t->n; i++) {
		if (!group_changes_made_since(q, t->items[i]->id, since_ms))
			continue;
		t->items[i]->flags |= GROUP_ANNOUNCE;
		group_info_save(q, t->items[i]);
	}
}

/* An invitation may have been withdrawn before any of its changes was fetched. */
static void on_denied(struct quipu *q, uint64_t group)
{
	struct group_info *info = timeline_is_accepted(q, group) ? group_info_find(q, group) :
								   group_info_find_or_add(q, group);

	if (!info || info->flags & GROUP_DENIED)
		return;
	info->flags |= GROUP_DENIED;
	group_info_save(q, info);
	runtime_emit_change(q, QUIPU_EVENT_PROFILE, group);
	runtime_emit_change(q, QUIPU_EVENT_CONVERSATION, group);
}

/* Returns false until the fetch that GROUP_REFETCH asks for has ended. */
static bool refetch(struct quipu *q, struct group_info *info)
{
	if (!runtime_caught_up(q))
		return false;
	if (!info->refetching)
		sessions_on_group_notice(q->sessions, info->id, NULL, 0);
	info->refetching = true;
	if (sessions_group_status(q->sessions, info->id) == SESSIONS_GROUP_FETCHING)
		return false;
	info->refetching = false;
	info->flags &= (uint8_t)~(GROUP_REFETCH | GROUP_DENIED);
	if (sessions_group_denied(q->sessions, info->id))
		info->flags |= GROUP_DENIED;
	group_info_save(q, info);
	runtime_emit_change(q, QUIPU_EVENT_PROFILE, info->id);
	return true;
}

/* Does the work that is due for a group. Returns false if some of it must wait. */
static bool check_group(struct quipu *q, struct group_info *info)
{
	enum sessions_group_status status;
	const struct groupstate *s;
	bool lacking;

	if (info->flags & GROUP_REFETCH && !refetch(q, info))
		return false;
	status = sessions_group_status(q->sessions, info->id);
	if (status == SESSIONS_GROUP_FETCHING)
		return false;
	s = sessions_group_state(q->sessions, info->id);
	if (info->flags & (GROUP_ANNOUNCE | GROUP_ANNOUNCE_KEY))
		announce(q, info, s);
	lacking = may_read(s, q->account) && s->title_len &&
		  !(group_info_is_current(info, s) && group_info_table_key(info, s));
	if (lacking && !timeline_is_accepted(q, info->id)) {
		info->query_ms = runtime_steady_ms(q) + INVITATION_CHECK_MS;
	} else if (lacking && info->query_ms <= runtime_steady_ms(q)) {
		if (!runtime_caught_up(q))
			return false;
		send_queries(q, info, s);
	} else if (!lacking && info->query_ms) {
		info->query_ms = info->queries = 0;
		group_info_save(q, info);
	}
	return true;
}

/* ---- Module ------------------------------------------------------------------------------ */

static void clear_map(struct map *m)
{
	MAP_FOREACH(slot, m)
		free(slot->val);
	map_release(m);
}

static void on_open(struct quipu *q)
{
	q->groups = xcalloc(1, sizeof *q->groups);
}

static void on_stopping(struct quipu *q)
{
	struct group_module *g = q->groups;

	clear_map(&g->announcements);
	g->next_ms = 0;
	g->waiting = false;
}

static void on_close(struct quipu *q)
{
	on_stopping(q);
	free(q->groups->queries);
	free(q->groups);
	q->groups = NULL;
}

static void on_new_device(struct quipu *q, const struct runtime_new_device *d)
{
	(void)d;
	on_gap(q);
}

static void on_delivery(struct quipu *q, const struct delivery_event *ev, const struct content *c)
{
	const struct client_record *r = ev->record;

	if (ev->type == DELIVERY_EV_GAP)
		on_gap(q);
	if (ev->type == DELIVERY_EV_SETTLED)
		on_settled(q, ev->settled);
	if (ev->type != DELIVERY_EV_RECORD || !c)
		return;
	if (r->group && c->kind == CONTENT_GROUP)
		on_info(q, r->group, c);
	else if (r->group && r->cls == CLASS_MESSAGE)
		on_member_active(q, r->group, r->from);
	else if (c->kind == CONTENT_GROUP_QUERY)
		on_query(q, r, c);
	else if (c->kind == CONTENT_GROUP_ANSWER)
		on_info(q, c->group, c);
}

static void on_sessions(struct quipu *q, const struct sessions_event *ev)
{
	if (ev->type == SESSIONS_EV_GROUP_CHANGE)
		on_change(q, ev->change);
	if (ev->type == SESSIONS_EV_GROUP_FORGOTTEN)
		group_info_delete(q, ev->account);
	if (ev->type == SESSIONS_EV_GROUP_DENIED)
		on_denied(q, ev->account);
	if (ev->type == SESSIONS_EV_RESTORED)
		on_restore(q, ev->time_ms);
	if (ev->type == SESSIONS_EV_GROUP_REJECTED)
		db_value_put(q->db, DB_VALUE_GROUP_DRAFT, ev->account, NULL, 0);
}

static void on_poll(struct quipu *q)
{
	struct group_module *g = q->groups;
	const struct group_table *t = group_table(q);
	uint64_t now = runtime_steady_ms(q);
	size_t i;

	g->waiting = false;
	g->next_ms = 0;
	for (i = 0; i < t->n; i++) {
		struct group_info *info = t->items[i];

		if (!info->checked || (info->query_ms && info->query_ms <= now))
			info->checked = check_group(q, info);
		if (!info->checked)
			g->waiting = true;
		else if (info->query_ms && (!g->next_ms || info->query_ms < g->next_ms))
			g->next_ms = info->query_ms;
	}
	/* The rest of the inbox may remove the sender of a query from the group. */
	for (i = 0; i < g->n_queries; i++) {
		struct query *query = &g->queries[i];

		if (!query->handled_us && runtime_caught_up(q) && handle_query(q, query))
			query->handled_us = clock_us(q->clock) | 1;
		g->waiting |= !query->handled_us;
	}
}

static uint64_t deadline_us(struct quipu *q)
{
	uint64_t now = runtime_steady_ms(q), at = q->groups->next_ms;

	return at ? clock_us(q->clock) + (at > now ? at - now : 0) * 1000 : UINT64_MAX;
}

static bool is_busy(struct quipu *q)
{
	return q->groups->waiting;
}

const struct runtime_module groups_module = {
	.open = on_open,
	.close = on_close,
	.stopping = on_stopping,
	.on_new_device = on_new_device,
	.on_delivery = on_delivery,
	.on_sessions = on_sessions,
	.poll = on_poll,
	.deadline_us = deadline_us,
	.busy = is_busy,
};
