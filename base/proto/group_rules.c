/* Authorizes group changes and applies them to the group state. The rules are in group_rules.h. */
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

enum group_member_role groupstate_role(const struct groupstate *s, uint64_t account)
{
	uint32_t i = member_index(s, account);

	return i < s->n && s->members[i] == account ? (enum group_member_role)s->roles[i] :
						      GROUP_ROLE_NONE;
}

bool groupstate_unapproved(const struct groupstate *s, uint64_t account)
{
	uint32_t i = member_index(s, account);

	return i < s->n && s->members[i] == account && s->unapproved[i];
}

bool groupstate_may_send(const struct groupstate *s, uint64_t account)
{
	return groupstate_role(s, account) >=
	       (s->rules & GROUPRULES_SEND ? GROUP_ROLE_ADMIN : GROUP_ROLE_MEMBER);
}

static void add_member(struct groupstate *s, uint64_t account, enum group_member_role role)
{
	uint32_t i = member_index(s, account), after = s->n - i;

	AN(s->n < GROUPSTATE_MEMBERS_MAX);
	memmove(&s->members[i + 1], &s->members[i], after * sizeof *s->members);
	memmove(&s->roles[i + 1], &s->roles[i], after);
	memmove(&s->unapproved[i + 1], &s->unapproved[i], after * sizeof *s->unapproved);
	s->members[i] = account;
	s->roles[i] = (uint8_t)role;
	s->unapproved[i] = false;
	s->n++;
}

static void remove_member(struct groupstate *s, uint64_t account)
{
	uint32_t i = member_index(s, account), after = s->n - i - 1;

	memmove(&s->members[i], &s->members[i + 1], after * sizeof *s->members);
	memmove(&s->roles[i], &s->roles[i + 1], after);
	memmove(&s->unapproved[i], &s->unapproved[i + 1], after * sizeof *s->unapproved);
	s->n--;
	s->members[s->n] = 0; /* Clear the unused slot, so that states can be compared bytewise. */
	s->roles[s->n] = 0;
	s->unapproved[s->n] = false;
}

static void set_role(struct groupstate *s, uint64_t account, enum group_member_role role)
{
	uint32_t i = member_index(s, account);

	s->roles[i] = (uint8_t)role;
	if (role > GROUP_ROLE_MEMBER)
		s->unapproved[i] = false;
}

/* Removes a departing member. If that member was the owner, transfers ownership. */
static void leave_group(struct groupstate *s, uint64_t account)
{
	bool was_owner = groupstate_role(s, account) == GROUP_ROLE_OWNER;
	uint32_t i, successor = 0;

	remove_member(s, account);
	if (s->n == 0) /* An empty group cannot be joined. */
		memset(s->invite_key, 0, sizeof s->invite_key);
	if (!was_owner || s->n == 0)
		return;
	for (i = 1; i < s->n; i++)
		if (s->roles[i] > s->roles[successor] ||
		    (s->unapproved[successor] && !s->unapproved[i]))
			successor = i;
	set_role(s, s->members[successor], GROUP_ROLE_OWNER);
}

/* Handles re-registration as if the account's previous holder left and its new holder joined. */
static void replace_holder(struct groupstate *s, uint64_t account)
{
	leave_group(s, account);
	add_member(s, account, s->n ? GROUP_ROLE_MEMBER : GROUP_ROLE_OWNER);
	s->unapproved[member_index(s, account)] = s->n > 1 && s->rules & GROUPRULES_APPROVAL;
}

/* ---- Authorization ----------------------------------------------------------------------- */

static enum group_verdict check_new_members(const struct groupstate *s, const uint64_t *accounts,
					    uint32_t n)
{
	uint32_t i;

	for (i = 0; i < n; i++)
		if (groupstate_role(s, accounts[i]) != GROUP_ROLE_NONE)
			return GROUP_ALREADY_MEMBER;
	return n > GROUPSTATE_MEMBERS_MAX - s->n ? GROUP_FULL : GROUP_ACCEPTED;
}

/* Checks that every target is a member with a lower role than the actor. */
static enum group_verdict check_targets_outranked(const struct groupstate *s,
						  const struct groupchange *c,
						  enum group_member_role actor)
{
	uint32_t i;

	for (i = 0; i < c->n; i++) {
		enum group_member_role t = groupstate_role(s, c->targets[i]);

		if (t == GROUP_ROLE_NONE)
			return GROUP_NO_TARGET;
		if (t >= actor)
			return GROUP_FORBIDDEN;
	}
	return GROUP_ACCEPTED;
}

static enum group_verdict check_role_change(const struct groupstate *s, const struct groupchange *c,
					    enum group_member_role actor)
{
	if (c->targets[0] == c->actor) /* An owner steps down only by transferring ownership. */
		return actor == GROUP_ROLE_ADMIN && c->role < actor ? GROUP_ACCEPTED :
								      GROUP_FORBIDDEN;
	if (c->role > actor)
		return GROUP_FORBIDDEN;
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
static enum group_member_role required_role(const struct groupstate *s, const struct groupchange *c)
{
	switch (c->action) {
	case GROUPCHANGE_ADD:
		return s->rules & GROUPRULES_ADD ? GROUP_ROLE_ADMIN : GROUP_ROLE_MEMBER;
	case GROUPCHANGE_TITLE:
	case GROUPCHANGE_TIMER:
		return s->rules & GROUPRULES_INFO ? GROUP_ROLE_ADMIN : GROUP_ROLE_MEMBER;
	case GROUPCHANGE_REMOVE:
	case GROUPCHANGE_ROLE:
	case GROUPCHANGE_RULES:
	case GROUPCHANGE_INVITE:
	case GROUPCHANGE_APPROVE:
		return GROUP_ROLE_ADMIN;
	case GROUPCHANGE_CREATE:
	case GROUPCHANGE_JOIN:
		return GROUP_ROLE_NONE;
	default: /* Leave, and server-issued changes. */
		return GROUP_ROLE_MEMBER;
	}
}

static enum group_verdict validate_change(const struct groupstate *s, const struct groupchange *c)
{
	enum group_member_role actor = groupstate_role(s, c->actor);
	enum group_member_role required = required_role(s, c);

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
		return actor == GROUP_ROLE_NONE ? GROUP_NOT_MEMBER : GROUP_FORBIDDEN;
	/* Otherwise an unapproved member could add a second account and read through it. */
	if (groupstate_unapproved(s, c->actor) && c->action != GROUPCHANGE_LEAVE &&
	    !groupchange_is_server_issued(c))
		return GROUP_FORBIDDEN;
	switch (c->action) {
	case GROUPCHANGE_CREATE:
		return targets_actor(c) ? GROUP_ALREADY_MEMBER : GROUP_ACCEPTED;
	case GROUPCHANGE_ADD:
		return check_new_members(s, c->targets, c->n);
	case GROUPCHANGE_JOIN:
		if (!memcmp(s->invite_key, zeros, sizeof zeros) ||
		    !groupchange_verify_invite(c, s->invite_key))
			return GROUP_BAD_INVITE;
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
		add_member(s, c->actor, GROUP_ROLE_OWNER);
		for (i = 0; i < c->n; i++)
			add_member(s, c->targets[i], GROUP_ROLE_MEMBER);
		break;
	case GROUPCHANGE_ADD:
		for (i = 0; i < c->n; i++)
			add_member(s, c->targets[i], GROUP_ROLE_MEMBER);
		return;
	case GROUPCHANGE_JOIN:
		add_member(s, c->actor, GROUP_ROLE_MEMBER);
		return;
	case GROUPCHANGE_REMOVE:
		for (i = 0; i < c->n; i++)
			remove_member(s, c->targets[i]);
		memset(s->invite_key, 0, sizeof s->invite_key);
		return;
	case GROUPCHANGE_LEAVE:
	case GROUPCHANGE_ERASED:
		leave_group(s, c->actor);
		return;
	case GROUPCHANGE_ROLE:
		if (c->role == GROUP_ROLE_OWNER)
			set_role(s, c->actor, GROUP_ROLE_ADMIN);
		set_role(s, c->targets[0], (enum group_member_role)c->role);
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
	case GROUPCHANGE_INVITE:
		memset(s->invite_key, 0, sizeof s->invite_key);
		memcpy(s->invite_key, c->data, c->data_len);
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

enum group_verdict groupstate_apply(struct groupstate *s, const struct groupchange *c)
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

void groupstate_init_change(const struct groupstate *s, struct groupchange *c,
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
	buf_put(out, s->invite_key, sizeof s->invite_key);
	buf_lv(out, s->title, s->title_len);
	buf_varint(out, s->n);
	for (i = 0; i < s->n; i++) {
		buf_u64(out, s->members[i]);
		buf_u8(out, (uint8_t)(s->roles[i] | (s->unapproved[i] ? UNAPPROVED_BIT : 0)));
	}
}

static void get_members(struct cursor *c, struct groupstate *s)
{
	uint64_t n = cursor_varint(c), i;
	unsigned owners = 0;

	if (n > GROUPSTATE_MEMBERS_MAX)
		c->bad = true;
	for (i = 0; i < n && !c->bad; i++) {
		s->members[i] = cursor_u64(c);
		s->roles[i] = cursor_u8(c);
		s->unapproved[i] = s->rules & GROUPRULES_APPROVAL &&
				   s->roles[i] == (GROUP_ROLE_MEMBER | UNAPPROVED_BIT);
		if (s->unapproved[i])
			s->roles[i] = GROUP_ROLE_MEMBER;
		if (s->members[i] <= (i ? s->members[i - 1] : 0) || s->members[i] >> 63 ||
		    s->roles[i] < GROUP_ROLE_MEMBER || s->roles[i] > GROUP_ROLE_OWNER)
			c->bad = true;
		owners += s->roles[i] == GROUP_ROLE_OWNER;
	}
	if (owners != (n != 0) || (n == 0 && memcmp(s->invite_key, zeros, sizeof zeros)))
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
	cursor_copy(&c, s->hash, sizeof s->hash);
	s->rules = cursor_u32(&c);
	s->timer = cursor_u32(&c);
	cursor_copy(&c, s->invite_key, sizeof s->invite_key);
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
