/* Authorizes group changes and applies them to the group state. The rules are in group_rules.h. */
#include "base/proto/group_rules.h"
#include "base/assert.h"
#include "base/cursor.h"
#include "base/proto/message_class.h"

static const uint8_t zeros[SIGN_PUBLIC_LEN];
static const struct group_identity no_identity;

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

struct group_identity groupstate_identity(const struct groupstate *s, uint64_t account)
{
	uint32_t i = member_index(s, account);

	return i < s->n && s->members[i] == account ? s->identities[i] : no_identity;
}

bool groupstate_admitted_before(const struct groupstate *s, uint64_t account, uint32_t list_epoch)
{
	return groupstate_identity(s, account).list_epoch &&
	       s->admitted[member_index(s, account)] < list_epoch;
}

bool groupstate_unapproved(const struct groupstate *s, uint64_t account)
{
	return groupstate_role(s, account) && !groupstate_identity(s, account).list_epoch;
}

bool groupstate_is_waiting(const struct groupstate *s, uint64_t account)
{
	return groupstate_role(s, account) && s->waiting[member_index(s, account)];
}

bool groupstate_has_joined(const struct groupstate *s, uint64_t account)
{
	return groupstate_role(s, account) && !groupstate_is_waiting(s, account);
}

bool groupstate_may_send(const struct groupstate *s, uint64_t account, unsigned message_class)
{
	bool admins_only = message_class == CLASS_MESSAGE && s->rules & GROUPRULES_SEND;

	return groupstate_identity(s, account).list_epoch &&
	       (!admins_only || groupstate_role(s, account) >= GROUP_ROLE_ADMIN);
}

/* Makes the account an ordinary member with this identity, whether or not it was one. */
static void admit(struct groupstate *s, uint64_t account, struct group_identity identity)
{
	uint32_t i = member_index(s, account), after = s->n - i;

	if (!groupstate_role(s, account)) {
		AN(s->n < GROUPSTATE_MEMBERS_MAX);
		memmove(&s->members[i + 1], &s->members[i], after * sizeof *s->members);
		memmove(&s->roles[i + 1], &s->roles[i], after);
		memmove(&s->identities[i + 1], &s->identities[i], after * sizeof identity);
		memmove(&s->admitted[i + 1], &s->admitted[i], after * sizeof *s->admitted);
		memmove(&s->waiting[i + 1], &s->waiting[i], after * sizeof *s->waiting);
		s->n++;
	}
	s->members[i] = account;
	s->roles[i] = GROUP_ROLE_MEMBER;
	s->identities[i] = identity;
	s->admitted[i] = identity.list_epoch;
	s->waiting[i] = 0;
}

static uint64_t requester_tag(const uint8_t fingerprint[DEVLIST_FINGERPRINT_LEN])
{
	return get_u64(fingerprint) | 1;
}

bool groupstate_has_asked(const struct groupstate *s, uint64_t account, const struct devlist *l)
{
	return groupstate_role(s, account) &&
	       s->waiting[member_index(s, account)] == requester_tag(l->fingerprint);
}

static void add_waiting(struct groupstate *s, const struct groupchange *request)
{
	admit(s, request->actor, no_identity);
	s->waiting[member_index(s, request->actor)] = requester_tag(request->list.fingerprint);
}

static void remove_member(struct groupstate *s, uint64_t account)
{
	uint32_t i = member_index(s, account), after = s->n - i - 1;

	memmove(&s->members[i], &s->members[i + 1], after * sizeof *s->members);
	memmove(&s->roles[i], &s->roles[i + 1], after);
	memmove(&s->identities[i], &s->identities[i + 1], after * sizeof *s->identities);
	memmove(&s->admitted[i], &s->admitted[i + 1], after * sizeof *s->admitted);
	memmove(&s->waiting[i], &s->waiting[i + 1], after * sizeof *s->waiting);
	s->n--;
	s->members[s->n] = 0; /* Clear the unused slot, so that states can be compared bytewise. */
	s->roles[s->n] = 0;
	s->identities[s->n] = no_identity;
	s->admitted[s->n] = 0;
	s->waiting[s->n] = 0;
}

static void set_role(struct groupstate *s, uint64_t account, enum group_member_role role)
{
	s->roles[member_index(s, account)] = (uint8_t)role;
}

static void record_list_epoch(struct groupstate *s, uint64_t account, uint32_t epoch)
{
	uint32_t known = groupstate_identity(s, account).list_epoch;

	if (known && epoch > known)
		s->identities[member_index(s, account)].list_epoch = epoch;
}

static bool has_admin(const struct groupstate *s)
{
	return memchr(s->roles, GROUP_ROLE_ADMIN, s->n);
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

static bool targets_actor(const struct groupchange *c)
{
	uint32_t i;

	for (i = 0; i < c->n; i++)
		if (c->targets[i] == c->actor)
			return true;
	return false;
}

/* Checks that an admin acts on members. It may change its own role, and nothing else of its own. */
static enum group_verdict check_targets(const struct groupstate *s, const struct groupchange *c)
{
	for (uint32_t i = 0; i < c->n; i++)
		if (groupstate_role(s, c->targets[i]) == GROUP_ROLE_NONE ||
		    groupstate_is_waiting(s, c->targets[i]) != groupchange_concerns_request(c))
			return GROUP_NO_TARGET;
	if (groupstate_role(s, c->actor) != GROUP_ROLE_ADMIN ||
	    (c->action != GROUPCHANGE_ROLE && targets_actor(c)))
		return GROUP_FORBIDDEN;
	return GROUP_ACCEPTED;
}

static enum group_verdict check_grant(const struct groupstate *s, const struct groupchange *c)
{
	enum group_verdict v = check_targets(s, c);

	if (v == GROUP_ACCEPTED && s->waiting[member_index(s, c->targets[0])] !=
					   requester_tag(c->identities[0].fingerprint))
		return GROUP_NO_TARGET;
	return v;
}

static enum group_verdict check_join(const struct groupstate *s, const struct groupchange *c)
{
	enum group_verdict v = groupstate_unapproved(s, c->actor) ?
				       GROUP_ACCEPTED :
				       check_new_members(s, &c->actor, 1);
	uint32_t waiting = 0;

	if (!memcmp(s->invite_key, zeros, sizeof zeros) ||
	    !groupchange_verify_invite(c, s->invite_key))
		return GROUP_BAD_INVITE;
	if (v != GROUP_ACCEPTED)
		return v;
	if (!groupchange_concerns_request(c))
		return s->rules & GROUPRULES_JOIN ? GROUP_FORBIDDEN : GROUP_ACCEPTED;
	if (groupstate_is_waiting(s, c->actor)) /* a new identity replaces the request */
		return groupstate_has_asked(s, c->actor, &c->list) ? GROUP_ALREADY_MEMBER :
								     GROUP_ACCEPTED;
	for (uint32_t i = 0; i < s->n; i++)
		waiting += s->waiting[i] != 0;
	return waiting < GROUPSTATE_WAITING_MAX ? GROUP_ACCEPTED : GROUP_FULL;
}

/* Returns the minimum role that the actor needs for this change. */
static enum group_member_role required_role(const struct groupstate *s, const struct groupchange *c)
{
	switch (c->action) {
	case GROUPCHANGE_ADD:
	case GROUPCHANGE_APPROVE:
		return s->rules & GROUPRULES_ADD ? GROUP_ROLE_ADMIN : GROUP_ROLE_MEMBER;
	case GROUPCHANGE_TITLE:
	case GROUPCHANGE_TIMER:
		return s->rules & GROUPRULES_INFO ? GROUP_ROLE_ADMIN : GROUP_ROLE_MEMBER;
	case GROUPCHANGE_REMOVE:
	case GROUPCHANGE_ROLE:
	case GROUPCHANGE_RULES:
	case GROUPCHANGE_INVITE:
		return GROUP_ROLE_ADMIN;
	case GROUPCHANGE_CREATE:
	case GROUPCHANGE_JOIN:
		return GROUP_ROLE_NONE;
	default: /* Leave, rekey, and server-issued changes. */
		return GROUP_ROLE_MEMBER;
	}
}

static enum group_verdict validate_change(const struct groupstate *s, const struct groupchange *c)
{
	enum group_member_role actor = groupstate_role(s, c->actor);
	enum group_member_role required = required_role(s, c);
	const struct group_identity identity = groupstate_identity(s, c->actor);
	bool by_member = required != GROUP_ROLE_NONE && !groupchange_is_server_issued(c);

	if (c->action == GROUPCHANGE_CREATE) {
		if (s->group)
			return GROUP_EXISTS;
	} else if (s->group != c->group) {
		return GROUP_UNKNOWN;
	}
	if (s->epoch == UINT32_MAX || c->epoch != s->epoch + 1)
		return GROUP_STALE;
	if (s->epoch && memcmp(c->previous, s->hash, SHA256_LEN))
		return GROUP_FORKED;
	if (actor < required)
		return actor == GROUP_ROLE_NONE ? GROUP_NOT_MEMBER : GROUP_FORBIDDEN;
	if (c->action == GROUPCHANGE_LEAVE && groupchange_concerns_request(c))
		return groupstate_is_waiting(s, c->actor) ? GROUP_ACCEPTED : GROUP_FORBIDDEN;
	if (by_member && !group_identity_owns(&identity, &c->list))
		return GROUP_FORBIDDEN;
	if (by_member && c->list.epoch < identity.list_epoch)
		return GROUP_OLD_LIST;
	switch (c->action) {
	case GROUPCHANGE_CREATE:
		return targets_actor(c) ? GROUP_ALREADY_MEMBER : GROUP_ACCEPTED;
	case GROUPCHANGE_ADD:
		return check_new_members(s, c->targets, c->n);
	case GROUPCHANGE_JOIN:
		return check_join(s, c);
	case GROUPCHANGE_APPROVE:
		if (groupchange_concerns_request(c) || groupstate_is_waiting(s, c->targets[0]))
			return check_grant(s, c);
		return groupstate_unapproved(s, c->targets[0]) ? GROUP_ACCEPTED :
								 check_targets(s, c);
	case GROUPCHANGE_REMOVE:
		return check_targets(s, c);
	case GROUPCHANGE_ROLE:
		return groupstate_unapproved(s, c->targets[0]) ? GROUP_FORBIDDEN :
								 check_targets(s, c);
	case GROUPCHANGE_RULES:
		return c->number & ~(uint32_t)GROUPRULES_ALL ? GROUP_BAD_RULES : GROUP_ACCEPTED;
	default:
		return GROUP_ACCEPTED;
	}
}

static void apply_change(struct groupstate *s, const struct groupchange *c)
{
	uint32_t i;

	for (i = 0; groupchange_admits(c) && i < c->n; i++)
		admit(s, c->targets[i], c->identities[i]);
	switch (c->action) {
	case GROUPCHANGE_CREATE:
		s->group = c->group;
		admit(s, c->actor, group_identity_of(&c->list));
		set_role(s, c->actor, GROUP_ROLE_ADMIN);
		break;
	case GROUPCHANGE_ADD:
	case GROUPCHANGE_APPROVE:
		return;
	case GROUPCHANGE_JOIN:
		if (groupchange_concerns_request(c))
			add_waiting(s, c);
		else
			admit(s, c->actor, group_identity_of(&c->list));
		return;
	case GROUPCHANGE_REMOVE:
		for (i = 0; i < c->n; i++)
			remove_member(s, c->targets[i]);
		if (!groupchange_concerns_request(c))
			memset(s->invite_key, 0, sizeof s->invite_key);
		return;
	case GROUPCHANGE_LEAVE:
	case GROUPCHANGE_EVICTED:
		remove_member(s, c->actor);
		return;
	case GROUPCHANGE_ROLE:
		set_role(s, c->targets[0], (enum group_member_role)c->role);
		return;
	case GROUPCHANGE_TIMER:
		s->timer = c->number;
		return;
	case GROUPCHANGE_RULES:
		s->rules = c->number;
		return;
	case GROUPCHANGE_REREGISTERED:
		if (groupstate_role(s, c->actor) >= GROUP_ROLE_ADMIN)
			memset(s->invite_key, 0, sizeof s->invite_key);
		if (!groupstate_is_waiting(s, c->actor))
			admit(s, c->actor, no_identity);
		return;
	case GROUPCHANGE_INVITE:
		memset(s->invite_key, 0, sizeof s->invite_key);
		memcpy(s->invite_key, c->data, c->data_len);
		return;
	case GROUPCHANGE_DEVICE:
		record_list_epoch(s, c->actor, c->number);
		return;
	case GROUPCHANGE_REKEY:
		return;
	default:
		break;
	}
	/* Both create and title changes set the title. */
	memset(s->title, 0, sizeof s->title);
	memcpy(s->title, c->data, c->data_len);
	s->title_len = c->data_len;
}

static void track_table_key(struct groupstate *s, const struct groupchange *c)
{
	s->departed |= groupchange_is_departure(c) || c->action == GROUPCHANGE_APPROVE;
	if (!groupchange_sets_table_key(c))
		return;
	s->departed = false;
	memcpy(s->table_key_hash, c->action == GROUPCHANGE_REKEY ? c->data : zeros, SHA256_LEN);
}

enum group_verdict groupstate_apply(struct groupstate *s, const struct groupchange *c)
{
	enum group_verdict v = validate_change(s, c);

	if (v != GROUP_ACCEPTED)
		return v;
	apply_change(s, c);
	track_table_key(s, c);
	if (!groupchange_is_server_issued(c))
		record_list_epoch(s, c->actor, c->list.epoch);
	if (!has_admin(s)) /* No member could revoke it. */
		memset(s->invite_key, 0, sizeof s->invite_key);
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
	buf_put(out, s->table_key_hash, sizeof s->table_key_hash);
	buf_u8(out, s->departed);
	buf_lv(out, s->title, s->title_len);
	buf_varint(out, s->n);
	for (i = 0; i < s->n; i++) {
		buf_u64(out, s->members[i]);
		buf_u8(out, s->waiting[i] ? 0 : s->roles[i]);
		group_identity_put(out, &s->identities[i]);
		buf_u32(out, s->admitted[i]);
		if (s->waiting[i])
			buf_u64(out, s->waiting[i]);
	}
}

static void get_members(struct cursor *c, struct groupstate *s)
{
	uint64_t n = cursor_varint(c), i;

	if (n > GROUPSTATE_MEMBERS_MAX)
		c->bad = true;
	for (i = 0; i < n && !c->bad; i++) {
		s->members[i] = cursor_u64(c);
		s->roles[i] = cursor_u8(c);
		group_identity_get(c, &s->identities[i]);
		s->admitted[i] = cursor_u32(c);
		if (!s->roles[i]) {
			s->roles[i] = GROUP_ROLE_MEMBER;
			s->waiting[i] = cursor_u64(c);
			c->bad |= !s->waiting[i];
		}
		if (s->members[i] <= (i ? s->members[i - 1] : 0) || s->members[i] >> 63 ||
		    (s->waiting[i] && s->identities[i].list_epoch) ||
		    s->roles[i] >
			    (s->identities[i].list_epoch ? GROUP_ROLE_ADMIN : GROUP_ROLE_MEMBER))
			c->bad = true;
	}
	if (n == 0 && memcmp(s->invite_key, zeros, sizeof zeros))
		c->bad = true;
	s->n = c->bad ? 0 : (uint32_t)n;
}

int groupstate_decode(struct groupstate *s, const void *p, size_t n, struct err *e)
{
	struct cursor c = cursor_of(p, n);
	const uint8_t *title;
	uint8_t departed;
	size_t len;

	memset(s, 0, sizeof *s);
	s->group = cursor_u64(&c);
	s->epoch = cursor_u32(&c);
	cursor_copy(&c, s->hash, sizeof s->hash);
	s->rules = cursor_u32(&c);
	s->timer = cursor_u32(&c);
	cursor_copy(&c, s->invite_key, sizeof s->invite_key);
	cursor_copy(&c, s->table_key_hash, sizeof s->table_key_hash);
	departed = cursor_u8(&c);
	s->departed = departed;
	title = cursor_lv(&c, sizeof s->title, &len);
	if (len)
		memcpy(s->title, title, len);
	s->title_len = (uint16_t)len;
	get_members(&c, s);
	if (cursor_done(&c) && s->group >> 63 && s->epoch && s->rules <= GROUPRULES_ALL &&
	    departed <= 1)
		return 0;
	memset(s, 0, sizeof *s);
	return err_set(e, ERR_FORMAT, "malformed group state");
}
