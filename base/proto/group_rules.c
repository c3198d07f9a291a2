/* Authorises group changes and applies them to the group state. The rules are in group_rules.h. */
#include "base/proto/group_rules.h"
#include "base/assert.h"
#include "base/cursor.h"

#define UNAPPROVED_BIT 0x80u /* Set in a member's encoded role. */

static const uint8_t zeros[SIGN_PUBLIC_LEN];

/* ---- Membership -------------------------------------------------------------------------- */

/* Returns the index of `account` in the sorted member array, or the index at which to insert
 * it. */
static uint32_t member_index(const struct groupstate *s, uint64_t account)
{
	uint32_t lo = 0, hi = s->n;

	while (lo < hi) {
		uint32_t mid = (lo + hi) / 2;

		if (s->members[mid] < account)
			lo = mid + 1;
		else
			hi = mid;
	}
	return lo;
}

enum group_standing groupstate_standing(const struct groupstate *s, uint64_t account)
{
	uint32_t i = member_index(s, account);

	return i < s->n && s->members[i] == account ? (enum group_standing)s->standing[i] :
						      GROUP_NOBODY;
}

bool groupstate_unapproved(const struct groupstate *s, uint64_t account)
{
	uint32_t i = member_index(s, account);

	return i < s->n && s->members[i] == account && s->unapproved[i];
}

bool groupstate_may_send(const struct groupstate *s, uint64_t account)
{
	return groupstate_standing(s, account) >=
	       (s->rules & GROUPRULES_SEND ? GROUP_ADMIN : GROUP_PLAIN);
}

static void add_member(struct groupstate *s, uint64_t account, enum group_standing role)
{
	uint32_t i = member_index(s, account), after = s->n - i;

	AN(s->n < GROUPSTATE_MEMBERS_MAX);
	memmove(&s->members[i + 1], &s->members[i], after * sizeof *s->members);
	memmove(&s->standing[i + 1], &s->standing[i], after);
	memmove(&s->unapproved[i + 1], &s->unapproved[i], after * sizeof *s->unapproved);
	s->members[i] = account;
	s->standing[i] = (uint8_t)role;
	s->unapproved[i] = false;
	s->n++;
}

static void remove_member(struct groupstate *s, uint64_t account)
{
	uint32_t i = member_index(s, account), after = s->n - i - 1;

	memmove(&s->members[i], &s->members[i + 1], after * sizeof *s->members);
	memmove(&s->standing[i], &s->standing[i + 1], after);
	memmove(&s->unapproved[i], &s->unapproved[i + 1], after * sizeof *s->unapproved);
	s->n--;
	s->members[s->n] = 0; /* Clear the unused slot, so that states can be compared bytewise. */
	s->standing[s->n] = 0;
	s->unapproved[s->n] = false;
}

static void set_role(struct groupstate *s, uint64_t account, enum group_standing role)
{
	uint32_t i = member_index(s, account);

	s->standing[i] = (uint8_t)role;
	if (role > GROUP_PLAIN)
		s->unapproved[i] = false;
}

/* Removes a departing member. If that member was the owner, transfers ownership. */
static void leave_group(struct groupstate *s, uint64_t account)
{
	bool was_owner = groupstate_standing(s, account) == GROUP_OWNER;
	uint32_t i, successor = 0;

	remove_member(s, account);
	if (s->n == 0) /* An empty group cannot be joined. */
		memset(s->link, 0, sizeof s->link);
	if (!was_owner || s->n == 0)
		return;
	for (i = 1; i < s->n; i++)
		if (s->standing[i] > s->standing[successor] ||
		    (s->unapproved[successor] && !s->unapproved[i]))
			successor = i;
	set_role(s, s->members[successor], GROUP_OWNER);
}

/* Handles re-registration as if the account's previous holder left and its new holder joined. */
static void replace_holder(struct groupstate *s, uint64_t account)
{
	leave_group(s, account);
	add_member(s, account, s->n ? GROUP_PLAIN : GROUP_OWNER);
	s->unapproved[member_index(s, account)] = s->n > 1 && s->rules & GROUPRULES_APPROVAL;
}

/* ---- Authorisation ----------------------------------------------------------------------- */

static enum group_verdict check_new_members(const struct groupstate *s, const uint64_t *accounts,
					    uint32_t n)
{
	uint32_t i;

	for (i = 0; i < n; i++)
		if (groupstate_standing(s, accounts[i]) != GROUP_NOBODY)
			return GROUP_MEMBER;
	return n > GROUPSTATE_MEMBERS_MAX - s->n ? GROUP_FULL : GROUP_ACCEPTED;
}

/* Checks that every target is a member with a lower role than the actor. */
static enum group_verdict check_targets_outranked(const struct groupstate *s,
						  const struct groupchange *c,
						  enum group_standing actor)
{
	uint32_t i;

	for (i = 0; i < c->n; i++) {
		enum group_standing t = groupstate_standing(s, c->targets[i]);

		if (t == GROUP_NOBODY)
			return GROUP_NO_TARGET;
		if (t >= actor)
			return GROUP_LOW;
	}
	return GROUP_ACCEPTED;
}

static enum group_verdict check_role_change(const struct groupstate *s, const struct groupchange *c,
					    enum group_standing actor)
{
	if (c->targets[0] == c->actor) /* An owner steps down only by transferring ownership. */
		return actor == GROUP_ADMIN && c->role < actor ? GROUP_ACCEPTED : GROUP_LOW;
	if (c->role > actor)
		return GROUP_LOW;
	return check_targets_outranked(s, c, actor);
}

static bool targets_actor(const struct groupchange *c)
{
	uint32_t i;

	for (i = 0; i < c->n; i++)
		if (c->targets[i] == c->actor)
			return true;
	return false;
}

/* Returns the minimum role that the actor needs for this change. */
static enum group_standing required_role(const struct groupstate *s, const struct groupchange *c)
{
	switch (c->action) {
	case GROUPCHANGE_ADD:
		return s->rules & GROUPRULES_ADD ? GROUP_ADMIN : GROUP_PLAIN;
	case GROUPCHANGE_TITLE:
	case GROUPCHANGE_TIMER:
		return s->rules & GROUPRULES_INFO ? GROUP_ADMIN : GROUP_PLAIN;
	case GROUPCHANGE_REMOVE:
	case GROUPCHANGE_ROLE:
	case GROUPCHANGE_RULES:
	case GROUPCHANGE_LINK:
	case GROUPCHANGE_APPROVE:
		return GROUP_ADMIN;
	case GROUPCHANGE_CREATE:
	case GROUPCHANGE_JOIN:
		return GROUP_NOBODY;
	default: /* Leave, and server-issued changes. */
		return GROUP_PLAIN;
	}
}

static enum group_verdict validate_change(const struct groupstate *s, const struct groupchange *c)
{
	enum group_standing actor = groupstate_standing(s, c->actor);
	enum group_standing required = required_role(s, c);

	if (c->action == GROUPCHANGE_CREATE) {
		if (s->group)
			return GROUP_EXISTS;
	} else if (s->group != c->group) {
		return GROUP_UNKNOWN;
	}
	if (s->epoch == UINT32_MAX || c->epoch != s->epoch + 1)
		return GROUP_STALE;
	if (memcmp(c->previous, s->hash, SHA256_LEN))
		return GROUP_FORKED;
	if (actor < required)
		return actor == GROUP_NOBODY ? GROUP_NOT_MEMBER : GROUP_LOW;
	/* Otherwise an unapproved member could add a second account and read through it. */
	if (groupstate_unapproved(s, c->actor) && c->action != GROUPCHANGE_LEAVE &&
	    !groupchange_is_statement(c))
		return GROUP_LOW;
	switch (c->action) {
	case GROUPCHANGE_CREATE:
		return targets_actor(c) ? GROUP_MEMBER : GROUP_ACCEPTED;
	case GROUPCHANGE_ADD:
		return check_new_members(s, c->targets, c->n);
	case GROUPCHANGE_JOIN:
		if (!memcmp(s->link, zeros, sizeof zeros) || !groupchange_link_ok(c, s->link))
			return GROUP_NO_LINK;
		return check_new_members(s, &c->actor, 1);
	case GROUPCHANGE_REMOVE:
	case GROUPCHANGE_APPROVE:
		return check_targets_outranked(s, c, actor);
	case GROUPCHANGE_ROLE:
		return check_role_change(s, c, actor);
	case GROUPCHANGE_RULES:
		return c->number & ~(uint32_t)GROUPRULES_ALL ? GROUP_BAD_RULES : GROUP_ACCEPTED;
	default:
		return GROUP_ACCEPTED;
	}
}

static void apply_change(struct groupstate *s, const struct groupchange *c)
{
	uint32_t i;

	switch (c->action) {
	case GROUPCHANGE_CREATE:
		s->group = c->group;
		add_member(s, c->actor, GROUP_OWNER);
		for (i = 0; i < c->n; i++)
			add_member(s, c->targets[i], GROUP_PLAIN);
		break;
	case GROUPCHANGE_ADD:
		for (i = 0; i < c->n; i++)
			add_member(s, c->targets[i], GROUP_PLAIN);
		return;
	case GROUPCHANGE_JOIN:
		add_member(s, c->actor, GROUP_PLAIN);
		return;
	case GROUPCHANGE_REMOVE:
		for (i = 0; i < c->n; i++)
			remove_member(s, c->targets[i]);
		memset(s->link, 0, sizeof s->link);
		return;
	case GROUPCHANGE_LEAVE:
	case GROUPCHANGE_GONE:
		leave_group(s, c->actor);
		return;
	case GROUPCHANGE_ROLE:
		if (c->role == GROUP_OWNER)
			set_role(s, c->actor, GROUP_ADMIN);
		set_role(s, c->targets[0], (enum group_standing)c->role);
		return;
	case GROUPCHANGE_TIMER:
		s->timer = c->number;
		return;
	case GROUPCHANGE_RULES:
		s->rules = c->number;
		if (!(s->rules & GROUPRULES_APPROVAL))
			memset(s->unapproved, 0, sizeof s->unapproved);
		return;
	case GROUPCHANGE_REREGISTERED:
		replace_holder(s, c->actor);
		return;
	case GROUPCHANGE_APPROVE:
		s->unapproved[member_index(s, c->targets[0])] = false;
		return;
	case GROUPCHANGE_LINK:
		memset(s->link, 0, sizeof s->link);
		memcpy(s->link, c->data, c->data_len);
		return;
	/* Only the epoch changes, which makes senders rotate their keys. */
	case GROUPCHANGE_DEVICE:
		return;
	default:
		break;
	}
	/* Both create and title changes set the title. */
	memset(s->title, 0, sizeof s->title);
	memcpy(s->title, c->data, c->data_len);
	s->title_len = c->data_len;
}

enum group_verdict group_rules(struct groupstate *s, const struct groupchange *c)
{
	enum group_verdict v = validate_change(s, c);

	if (v != GROUP_ACCEPTED)
		return v;
	apply_change(s, c);
	s->epoch = c->epoch;
	memcpy(s->hash, c->hash, SHA256_LEN);
	return GROUP_ACCEPTED;
}

const char *group_verdict_name(enum group_verdict v)
{
	static const char *const names[] = {
#define X(name, problem) [name] = problem,
		GROUP_VERDICTS(X)
#undef X
	};

	return (unsigned)v < sizeof names / sizeof *names ? names[v] : "?";
}

void groupstate_next(const struct groupstate *s, struct groupchange *c,
		     enum groupchange_action action, uint64_t actor, uint32_t device)
{
	memset(c, 0, sizeof *c);
	c->group = s->group;
	c->epoch = s->epoch + 1;
	memcpy(c->previous, s->hash, SHA256_LEN);
	c->action = (uint8_t)action;
	c->actor = actor;
	c->device = device;
}

/* ---- Encoding and decoding --------------------------------------------------------------- */

void groupstate_encode(struct buf *out, const struct groupstate *s)
{
	uint32_t i;

	buf_u64(out, s->group);
	buf_u32(out, s->epoch);
	buf_put(out, s->hash, sizeof s->hash);
	buf_u32(out, s->rules);
	buf_u32(out, s->timer);
	buf_put(out, s->link, sizeof s->link);
	buf_lv(out, s->title, s->title_len);
	buf_varint(out, s->n);
	for (i = 0; i < s->n; i++) {
		buf_u64(out, s->members[i]);
		buf_u8(out, (uint8_t)(s->standing[i] | (s->unapproved[i] ? UNAPPROVED_BIT : 0)));
	}
}

static void read_bytes(struct cursor *c, void *out, size_t n)
{
	const uint8_t *p = cursor_bytes(c, n);

	if (p)
		memcpy(out, p, n);
}

static void get_members(struct cursor *c, struct groupstate *s)
{
	uint64_t n = cursor_varint(c), i;
	unsigned owners = 0;

	if (n > GROUPSTATE_MEMBERS_MAX)
		c->bad = true;
	for (i = 0; i < n && !c->bad; i++) {
		s->members[i] = cursor_u64(c);
		s->standing[i] = cursor_u8(c);
		s->unapproved[i] = s->rules & GROUPRULES_APPROVAL &&
				   s->standing[i] == (GROUP_PLAIN | UNAPPROVED_BIT);
		if (s->unapproved[i])
			s->standing[i] = GROUP_PLAIN;
		if (s->members[i] <= (i ? s->members[i - 1] : 0) || s->members[i] >> 63 ||
		    s->standing[i] < GROUP_PLAIN || s->standing[i] > GROUP_OWNER)
			c->bad = true;
		owners += s->standing[i] == GROUP_OWNER;
	}
	if (owners != (n != 0) || (n == 0 && memcmp(s->link, zeros, sizeof zeros)))
		c->bad = true;
	s->n = c->bad ? 0 : (uint32_t)n;
}

int groupstate_decode(struct groupstate *s, const void *p, size_t n, struct err *e)
{
	struct cursor c = cursor_of(p, n);
	const uint8_t *title;
	size_t len;

	memset(s, 0, sizeof *s);
	s->group = cursor_u64(&c);
	s->epoch = cursor_u32(&c);
	read_bytes(&c, s->hash, sizeof s->hash);
	s->rules = cursor_u32(&c);
	s->timer = cursor_u32(&c);
	read_bytes(&c, s->link, sizeof s->link);
	title = cursor_lv(&c, sizeof s->title, &len);
	if (len)
		memcpy(s->title, title, len);
	s->title_len = (uint16_t)len;
	get_members(&c, s);
	if (cursor_done(&c) && s->group >> 63 && s->epoch && s->rules <= GROUPRULES_ALL)
		return 0;
	memset(s, 0, sizeof *s);
	return err_set(e, ERR_FORMAT, "malformed group state");
}
