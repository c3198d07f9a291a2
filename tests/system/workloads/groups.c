/* Groups whose members come and go while messages are in flight. A message must reach the users
 * who are members throughout its sending, and none who is a member at no time during it. Nor
 * may it reach a user because its own device has added that user after queuing it. */
#include "client/contacts/group_info.h"
#include "tests/system/world.h"

#include <inttypes.h>
#include <string.h>

#define GROUPS_MAX 2

/* A removed device can be linked again, so the time of its link is part of its identity. */
struct signer {
	const struct device *device; /* or NULL */
	uint64_t joined_us;
};

static struct group {
	uint64_t id;
	struct user *creator;
	const struct device *titled_by; /* the device that has set the title last */
	uint64_t titled_us;
	uint32_t members;  /* users who are certainly members, and have accepted any invitation */
	uint32_t possible; /* users who may be members */
	uint32_t doubtful; /* users for whom the outcome of a change is unknown */
	uint32_t departed; /* users who have ever been about to leave */
	uint32_t replaced; /* users whose new identity needs approval */
	uint32_t unasked;  /* users whom a non-contact has approved, which shows no invitation */
	uint32_t invite_known; /* the creator's devices that existed when its link was created */
	uint32_t asked;	       /* users who may be waiting for approval */
	uint32_t promoted;     /* users whom the creator has tried to promote */
	/* For each device, the users that it did not list as members at the latest restore. */
	uint32_t unlisted[WORLD_DEVICES_MAX];
	/* For each user who was admitted without being asked, the device that has signed that. */
	struct signer admitted_by[USERS_MAX];
	bool changing;
} groups[GROUPS_MAX];
static unsigned n_groups;
static struct device *visitor;	 /* joins once, and is then erased */
static uint32_t reregistrations; /* since the creation of a group has begun */

#define FOR_GROUPS(g) for (struct group *g = groups; g < groups + n_groups; g++)

static struct group *group_of(const struct message *m)
{
	FOR_GROUPS(g)
		if (g->id == m->conversation)
			return g;
	return NULL;
}

static bool knows_group(struct device *d, const struct group *g)
{
	struct quipu_group *info = NULL;
	bool member = d && !quipu_get_group(d->q, g->id, &info, NULL) &&
		      info->role != QUIPU_ROLE_NONE;

	quipu_free(info);
	return member;
}

/* ---- Membership -------------------------------------------------------------------------- */

static struct signer signer_of(const struct device *d)
{
	return (struct signer){ d, d->joined_us };
}

static bool was_removed(struct signer s)
{
	return s.device && (s.device->retired || s.device->joined_us != s.joined_us);
}

/* `admitter` is the device that adds the user or grants its request, or NULL. */
static void begin_joining(struct group *g, struct user *u, const struct device *admitter)
{
	g->admitted_by[u->index].device = NULL;
	g->possible |= BIT(u);
	g->doubtful |= u->reregistering ? BIT(u) : 0;
	FOR_USERS(other)
		if (g->possible & BIT(other))
			other->group_mates |= g->possible;
	FOR_MESSAGES(m)
		if (group_of(m) == g && m->delivery == QUIPU_DELIVERY_PENDING &&
		    m->from != admitter)
			m->may_reach |= BIT(u);
}

static void begin_leaving(struct group *g, struct user *u)
{
	g->members &= ~BIT(u);
	g->departed |= BIT(u);
	FOR_MESSAGES(m)
		if (group_of(m) == g && m->delivery == QUIPU_DELIVERY_PENDING)
			m->departed |= BIT(u);
	/* A sender gives its key only to current members. */
	FOR_MESSAGES(m)
		FOR_DEVICES(d)
			if (group_of(m) == g && d->user == u && d != m->from &&
			    !m->on[d->index].event_us)
				message_exempt(m, BIT(d), "the recipient left the group");
}

static void on_reregistering(struct user *u)
{
	reregistrations |= BIT(u);
	FOR_GROUPS(g) {
		g->replaced |= g->members & BIT(u);
		g->doubtful |= g->changing ? BIT(u) : 0;
		begin_leaving(g, u);
	}
}

static void approve(struct group *g, struct device *d, struct user *u)
{
	struct signer signer = signer_of(d);

	if (u->reregistering || AWAIT(d, quipu_group_approve, g->id, u->id))
		return;
	count("members approved");
	g->replaced &= ~BIT(u);
	g->admitted_by[u->index] = signer;
	g->unasked |= u->friends & BIT(g->creator) ? 0 : BIT(u);
	g->members |= BIT(u) & ~g->doubtful;
}

struct membership {
	struct device *d;
	const struct group *g;
};

static bool has_learned_of_group(void *arg)
{
	const struct membership *x = arg;

	return !device_is_active(x->d) || (device_is_up(x->d) && knows_group(x->d, x->g));
}

static void decline(struct group *g, struct device *d)
{
	struct user *u = d->user;

	begin_leaving(g, u);
	if (AWAIT(d, quipu_answer_invitation, g->id, false))
		g->doubtful |= BIT(u);
	g->possible &= ~BIT(u) | g->doubtful;
	count("invitations declined");
}

/* A user who was added by an account other than a contact must answer the invitation. */
static void complete_joining(struct group *g, struct user *u, struct signer inviter)
{
	struct membership x = { u->primary, g };
	int rv = QUIPU_OK;

	if (u->friends & BIT(inviter.device->user)) {
		g->admitted_by[u->index] = inviter;
	} else {
		if (!task_until(has_learned_of_group, &x, MINUTES))
			return;
		if (one_in(4)) {
			decline(g, x.d);
			return;
		}
		rv = AWAIT(x.d, quipu_answer_invitation, g->id, true);
		count("invitations accepted");
	}
	if (!rv || rv == QUIPU_ERR_NOT_FOUND)
		g->members |= BIT(u) & ~g->doubtful;
}

/* Like AWAIT(), but retries once, because unsent messages prevent an admission. */
#define AWAIT_ADMISSION(d, ...)                                                             \
	({                                                                                  \
		int first_ = AWAIT(d, __VA_ARGS__);                                         \
		first_ == QUIPU_ERR_BUSY && !AWAIT(d, quipu_sync) ? AWAIT(d, __VA_ARGS__) : \
								    first_;                 \
	})

static void maybe_send_before_admission(struct group *g, struct device *d)
{
	if (one_in(3) && device_is_up(d) && g->members & BIT(d->user) && knows_group(d, g)) {
		count("messages just before an admission");
		message_send_to_group(d, g->id, g->members, g->possible);
	}
}

static void add_member(struct group *g, struct device *d, struct user *u)
{
	struct signer signer = signer_of(d);

	maybe_send_before_admission(g, d);
	begin_joining(g, u, d);
	if (AWAIT_ADMISSION(d, quipu_group_add, g->id, &u->id, 1)) {
		g->doubtful |= BIT(u);
		return;
	}
	count("members added");
	complete_joining(g, u, signer);
}

/* The ledger reports any message that reaches the joiner before begin_joining(). */
static void join_by_request(struct group *g, struct device *d, struct device *joiner)
{
	struct user *u = joiner->user;
	struct signer signer = signer_of(d);
	char *code = NULL;
	uint64_t id;
	int rv;

	g->invite_known = 0;
	if (AWAIT(d, quipu_group_set_rule, g->id, QUIPU_RULE_JOIN, true) ||
	    AWAIT(d, quipu_group_invite, g->id, true, &code))
		return;
	FOR_USERS(other)
		if (g->possible & BIT(other)) {
			other->group_mates |= BIT(u);
			u->group_mates |= BIT(other);
		}
	g->asked |= BIT(u);
	rv = AWAIT(joiner, quipu_group_join, code, &id);
	quipu_free(code);
	task_sleep(random_below(5 * SECONDS));
	if (rv || u->erased || u->reregistering || !device_is_active(joiner) || one_in(4))
		return;
	if (one_in(3)) {
		rv = one_in(2) ? AWAIT(joiner, quipu_group_leave, g->id) :
				 AWAIT(d, quipu_group_answer_request, g->id, u->id, false);
		g->asked &= rv ? UINT32_MAX : ~BIT(u);
		count("requests to join withdrawn or denied");
		return;
	}
	maybe_send_before_admission(g, d);
	begin_joining(g, u, d);
	g->admitted_by[u->index] = signer;
	if (AWAIT_ADMISSION(d, quipu_group_answer_request, g->id, u->id, true))
		g->doubtful |= BIT(u);
	g->asked &= ~BIT(u) | g->doubtful;
	g->members |= BIT(u) & ~g->doubtful;
	count("requests to join approved");
}

static void join_by_code(struct group *g, struct device *d, struct device *joiner)
{
	struct user *u = joiner ? joiner->user : NULL;
	char *code = NULL;
	uint64_t id;

	g->invite_known = 0;
	if (!joiner || AWAIT(d, quipu_group_set_rule, g->id, QUIPU_RULE_JOIN, false) ||
	    AWAIT(d, quipu_group_invite, g->id, true, &code) || u->erased)
		return;
	g->invite_known = devices_of(g->creator);
	begin_joining(g, u, NULL);
	if (AWAIT(joiner, quipu_group_join, code, &id)) {
		g->doubtful |= BIT(u);
	} else {
		count("members joined by code");
		g->members |= BIT(u) & ~g->doubtful;
	}
	quipu_free(code);
}

static void remove_member(struct group *g, struct device *d, struct user *u)
{
	struct device *leaver = one_in(2) ? random_device(u) : NULL;
	int rv;

	begin_leaving(g, u);
	if (knows_group(leaver, g))
		rv = AWAIT(leaver, quipu_group_leave, g->id);
	else
		rv = AWAIT(d, quipu_group_remove, g->id, &u->id, 1);
	count("members removed or left");
	g->doubtful |= rv ? BIT(u) : 0;
	g->possible &= ~BIT(u) | g->doubtful;
}

/* Devices that verify the join later can no longer look up its signer. */
static void join_and_erase(struct group *g, struct device *d)
{
	struct device *joiner = visitor;

	visitor = NULL;
	join_by_code(g, d, joiner);
	g->members &= ~BIT(joiner->user);
	account_erase_user(joiner->user);
	device_switch_off(joiner);
}

static void abandon(struct group *g, struct device *d, struct user *successor)
{
	if (one_in(2)) {
		g->promoted |= BIT(successor);
		AWAIT(d, quipu_group_set_role, g->id, successor->id, QUIPU_ROLE_ADMIN);
	}
	begin_leaving(g, g->creator);
	if (AWAIT(d, quipu_group_leave, g->id))
		g->doubtful |= BIT(g->creator);
	g->possible &= ~BIT(g->creator) | g->doubtful;
	count("creators left");
}

static void set_title(struct group *g, struct device *d)
{
	char title[32];

	snprintf(title, sizeof title, "title %" PRIu64, now_us());
	g->titled_by = d;
	g->titled_us = now_us();
	AWAIT(d, quipu_group_set_info, g->id, title, NULL, one_in(2) ? title : NULL);
}

static void change_group(void *arg)
{
	struct group *g = arg;
	struct device *d = random_device(g->creator);
	struct user *u = random_user(g->creator);

	if (knows_group(d, g) && !u->erased && !(g->asked & BIT(u)) &&
	    !(g->departed & BIT(g->creator))) {
		trace("%s: changes group %016" PRIx64 " for %c", d->name, g->id, 'a' + u->index);
		if (g->replaced & BIT(u))
			approve(g, d, u);
		else if (visitor && one_in(2))
			join_and_erase(g, d);
		else if (one_in(25))
			abandon(g, d, u);
		else if (one_in(4))
			set_title(g, d);
		else if (g->possible & BIT(u))
			remove_member(g, d, u);
		else if (one_in(3) && devices_of(u))
			join_by_request(g, d, u->primary);
		else if (one_in(3))
			join_by_code(g, d, random_device(u));
		else
			add_member(g, d, u);
	}
	g->changing = false;
}

static void create_group(void)
{
	struct group g = { .creator = random_user(NULL) }, *added;
	struct device *d = random_device(g.creator);
	uint64_t ids[USERS_MAX];
	uint32_t invited = 0;
	struct signer signer;
	size_t n = 0;

	if (!d)
		return;
	signer = signer_of(d);
	FOR_USERS(u)
		if (u != g.creator && u->id && !u->scripted && !u->erased && !one_in(4)) {
			ids[n++] = u->id;
			invited |= BIT(u);
		}
	g.members = g.possible = BIT(g.creator);
	FOR_USERS(u)
		if (invited & BIT(u))
			begin_joining(&g, u, d);
	g.titled_by = d;
	g.titled_us = now_us();
	reregistrations = 0;
	if (AWAIT(d, quipu_group_create, "group", NULL, ids, n, &g.id))
		return;
	count("groups created");
	g.doubtful |= reregistrations;
	g.members &= ~reregistrations;
	g.changing = true;
	added = memcpy(&groups[n_groups++], &g, sizeof g);
	FOR_USERS(u)
		if (invited & BIT(u))
			complete_joining(added, u, signer);
	added->changing = false;
}

/* ---- Messages ---------------------------------------------------------------------------- */

static void step(void)
{
	struct group *g = n_groups ? &groups[random_below(n_groups)] : NULL;
	struct device *d = random_device(NULL);

	if (!g || (n_groups < GROUPS_MAX && one_in(30))) {
		create_group();
	} else if (!g->changing && one_in(4)) {
		g->changing = true;
		task_start(&world.cluster.sim, change_group, g);
	} else if (d && g->members & BIT(d->user) && knows_group(d, g)) {
		for (uint64_t n = 1 + random_below(3); n && device_is_up(d); n--) {
			count("group messages");
			message_send_to_group(d, g->id, g->members, g->possible);
		}
	}
}

/* Returns the users that the device lists as members, or all if it cannot tell. */
static uint32_t listed_users(const struct device *d, const struct group *g)
{
	struct quipu_group *view = NULL;
	uint32_t users = 0;

	if (!device_is_up(d) || quipu_get_group(d->q, g->id, &view, NULL))
		return UINT32_MAX;
	for (size_t i = 0; i < view->n_members; i++)
		users |= BIT(user_of(view->members[i].account));
	quipu_free(view);
	return users;
}

/* A sender that has not seen a departure cannot know that a restore has lost it. */
static void on_send(struct message *m)
{
	const struct group *g = group_of(m);

	if (g)
		m->unlisted |= ~listed_users(m->from, g);
	if (g && world.n_restores)
		m->may_reach |= g->departed & listed_users(m->from, g) &
				~g->unlisted[m->from->index];
}

/* A pending message follows the changes that its sender fetches meanwhile. */
static void on_event(struct device *d, const struct quipu_event *event)
{
	struct message *m = event->type == QUIPU_EVENT_SETTLED ? message_of(event->message) : NULL;
	const struct group *g = m && m->from == d ? group_of(m) : NULL;

	if (g)
		m->unlisted |= ~listed_users(d, g);
}

static uint64_t restored_us; /* of the latest restore */

static void on_restore(uint64_t backup_us)
{
	(void)backup_us;
	restored_us = now_us();
	FOR_GROUPS(g)
		FOR_DEVICES(d)
			g->unlisted[d->index] = ~listed_users(d, g);
	FOR_MESSAGES(m)
		if (m->delivery == QUIPU_DELIVERY_PENDING)
			on_send(m);
}

static void setup(void)
{
	if (one_in(3))
		visitor = account_new_scripted(true);
	if (one_in(2))
		create_group();
}

static bool changes_have_ended(void *arg)
{
	(void)arg;
	FOR_GROUPS(g)
		if (g->changing)
			return false;
	return true;
}

static void calm(void)
{
	AN(task_until(changes_have_ended, NULL, PATIENCE_US));
}

/* After a restore, a group records the notices about its members only when it is next used. */
static void finish(void)
{
	FOR_GROUPS(g) {
		struct device *sender = NULL;

		FOR_DEVICES(d)
			if (device_is_active(d) && device_is_up(d) && g->members & BIT(d->user) &&
			    knows_group(d, g))
				sender = d;
		if (sender && world.n_restores)
			message_send_to_group(sender, g->id, g->members, g->possible);
	}
}

static bool explains(const struct message *m)
{
	const struct group *g = group_of(m);

	return g && g->departed & BIT(m->from->user) &&
	       (!strcmp(m->problem, "not-member") || !strcmp(m->problem, "unapproved") ||
		!strcmp(m->problem, "waiting"));
}

/* ---- Convergence ------------------------------------------------------------------------- */

static void check_view(const struct group *g, const struct device *d,
		       const struct quipu_group *view)
{
	uint32_t listed = 0;

	for (size_t i = 0; i < view->n_members; i++)
		listed |= BIT(user_of(view->members[i].account));
	for (size_t i = 0; i < view->n_requests; i++)
		expect(g->asked & BIT(user_of(view->requests[i])),
		       "%s shows a request to join %016" PRIx64 " that has ended", d->name, g->id);
	FOR_USERS(u)
		expect(u->erased ?
			       !(listed & BIT(u)) :
			       (listed & BIT(u) ? g->possible & BIT(u) : !(g->members & BIT(u))),
		       "%s is wrong about whether %c is in group %016" PRIx64, d->name,
		       'a' + u->index, g->id);
}

static void check_upkeep(const struct group *g, const struct device *d,
			 const struct quipu_group *view)
{
	for (const struct quipu_member *m = view->members; m < view->members + view->n_members; m++)
		if (m->role == QUIPU_ROLE_ADMIN &&
		    !((g->promoted | BIT(g->creator)) & BIT(user_of(m->account))))
			violation("%s shows an admin whom no user has chosen in group %016" PRIx64,
				  d->name, g->id);
	FOR_DEVICES(other)
		expect(!(g->invite_known & BIT(other)) || !other->retired ||
			       !view->has_invitation || g->departed & BIT(g->creator),
		       "the removed %s knows the invite link of %016" PRIx64, other->name, g->id);
}

/* The title travels in messages between the members, which a block stops. So does the removal of
 * the one device that has it. */
static bool title_may_be_lost(const struct group *g)
{
	FOR_USERS(u)
		if (g->possible & BIT(u) && g->possible & u->blocked)
			return true;
	return !device_is_active(g->titled_by) || g->departed & BIT(g->creator) ||
	       g->titled_by->joined_us > g->titled_us;
}

/* An addition by a contact stands for the user's consent only while its signer is in the contact's
 * device list, because a removed device can still sign one (docs/internals/threat-model.md). */
static bool consent_may_be_missing(const struct group *g, const struct user *u)
{
	const struct group_info *info = u->primary->q ? group_info_find(u->primary->q, g->id) :
							NULL;

	if (g->unasked & BIT(u))
		return true;
	FOR_MESSAGES(m)
		if (group_of(m) == g && m->from->user == u && m->on[u->primary->index].rows &&
		    m->delivery >= QUIPU_DELIVERY_SENT)
			return false;
	return was_removed(g->admitted_by[u->index]) && !(info && info->flags & GROUP_CHOSEN);
}

/* Profile keys are exchanged only with the current title, and with their owner's consent. */
static void check_names(const struct group *g, const struct device *d)
{
	FOR_USERS(u) {
		struct quipu_profile *profile = NULL;

		if (!(g->members & BIT(u)) || u->erased || consent_may_be_missing(g, u) ||
		    title_may_be_lost(g))
			continue;
		quipu_get_profile(d->q, u->id, &profile, NULL);
		expect(profile && !strcmp(profile->name, u->registered->name),
		       "%s lacks the name of %c, a member of group %016" PRIx64, d->name,
		       'a' + u->index, g->id);
		quipu_free(profile);
	}
}

static bool shows_invitation(const struct device *d, const struct group *g)
{
	struct quipu_conversation *c = NULL;
	bool open = !quipu_get_conversation(d->q, g->id, &c, NULL) && c->invitation;

	quipu_free(c);
	return open;
}

static void check_group(const struct group *g)
{
	const struct device *first = NULL;
	struct quipu_group *agreed = NULL, *view;

	FOR_DEVICES(d) {
		if (!device_is_active(d) || !device_is_up(d))
			continue;
		if (!(g->possible & BIT(d->user)))
			expect(!knows_group(d, g), "%s still lists group %016" PRIx64, d->name,
			       g->id);
		if ((g->members | ~g->possible) & BIT(d->user))
			expect(!shows_invitation(d, g),
			       "%s still shows the invitation to %016" PRIx64, d->name, g->id);
		if (!(g->members & BIT(d->user)))
			continue;
		if (quipu_get_group(d->q, g->id, &view, NULL)) {
			expect(false, "%s does not know its group %016" PRIx64, d->name, g->id);
			continue;
		}
		check_view(g, d, view);
		check_upkeep(g, d, view);
		check_names(g, d);
		if (!first) {
			first = d;
			agreed = view;
			continue;
		}
		expect(view->epoch == agreed->epoch &&
			       (title_may_be_lost(g) || !strcmp(view->title, agreed->title)),
		       "%s has epoch %u and \"%s\" in group %016" PRIx64
		       ", but %s has %u and \"%s\"",
		       d->name, view->epoch, view->title, g->id, first->name, agreed->epoch,
		       agreed->title);
		expect(title_may_be_lost(g) || !strcmp(view->description, agreed->description),
		       "%s and %s show different descriptions of group %016" PRIx64, d->name,
		       first->name, g->id);
		quipu_free(view);
	}
	quipu_free(agreed);
}

/* A former member could resend anything, so it may not resend at all. */
static void exempt_former_members(struct message *m)
{
	const struct group *g = group_of(m);

	FOR_DEVICES(d) {
		if (!g || !(g->departed & BIT(m->from->user)) || d->user == m->from->user)
			continue;
		if (m->on[d->index].placeholder)
			message_exempt(m, BIT(d), "undecryptable, and the sender left");
		else if (m->queued_us < restored_us && !m->on[d->index].event_us &&
			 !strcmp(m->problem, "not-resent"))
			message_exempt(m, BIT(d), "lost in a restore, and the sender left");
	}
}

/* A restore has lost an admission that the sender had not seen. The sender must be told. */
static void exempt_unlisted_members(struct message *m)
{
	FOR_DEVICES(d)
		if (world.n_restores && m->unlisted & BIT(d->user) && !m->on[d->index].rows &&
		    !strcmp(m->problem, "not-resent"))
			message_exempt(m, BIT(d), "reported as sent before a lost admission");
}

static void before_check(struct message *m)
{
	exempt_former_members(m);
	exempt_unlisted_members(m);
}

/* A restore can lose a group that only a removed device knew. */
static bool has_survived(const struct group *g)
{
	FOR_DEVICES(d)
		if (device_is_active(d) && (!device_is_up(d) || runtime_group_state(d->q, g->id)))
			return true;
	return !world.n_restores;
}

static void check(void)
{
	FOR_GROUPS(g)
		if (has_survived(g))
			check_group(g);
}

const struct workload groups_workload = {
	.name = "groups",
	.percent = 50,
	.setup = setup,
	.step = step,
	.pause_us = 700 * MS,
	.calm = calm,
	.finish = finish,
	.check = check,
	.before_check = before_check,
	.on_reregistering = on_reregistering,
	.on_send = on_send,
	.on_event = on_event,
	.on_restore = on_restore,
	.explains = explains,
};
