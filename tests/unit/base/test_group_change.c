/* Tests signed group changes and the permission rules of groups, using a scripted scenario, forged
 * changes and random changes. The scenario's bytes and verdicts are stored in a golden file, which
 * the JavaScript client's tests replay too. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/proto/group_rules.h"
#include "base/proto/message_class.h"
#include "tests/lib/golden.h"
#include "tests/lib/group_signer.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define GOLDEN "tests/golden/e2ee/groupchange.json"
#define GROUP group_signer_id(1, 0)

static void sign_change(struct groupchange *c, unsigned invite_seed)
{
	const struct sign_key invite = group_signer_key(invite_seed);

	group_signer_sign(c, c->action == GROUPCHANGE_JOIN ? &invite : NULL);
}

/* ---- scripted scenario -------------------------------------------------------------- */

/* The steps are applied in order to one group. Their labels and data are part of the golden file
 * and cannot change. In the labels, "link" means the invite link. */
static const struct step {
	const char *label;
	uint8_t action, actor, role;
	const char *data; /* for an invite, the first byte is the seed of the invite key */
	uint32_t number;
	uint8_t invite; /* seed of the invite key that signs a join */
	enum group_verdict want;
	uint64_t targets[4];
	bool other_key; /* the first target is admitted with an identity other than its own */
} scenario[] = {
	/* Creating the group and adding members. */
	{ "to an empty shard", GROUPCHANGE_ADD, 1, .want = GROUP_UNKNOWN, .targets = { 2 } },
	{ "create with oneself", GROUPCHANGE_CREATE, 1, .want = GROUP_ALREADY_MEMBER,
	  .targets = { 1, 2 } },
	{ "create", GROUPCHANGE_CREATE, 1, .data = "sealed", .targets = { 2, 3, 4 } },
	{ "create again", GROUPCHANGE_CREATE, 1, .want = GROUP_EXISTS },
	{ "a member adds", GROUPCHANGE_ADD, 2, .targets = { 5, 6 } },
	{ "who is in", GROUPCHANGE_ADD, 2, .want = GROUP_ALREADY_MEMBER, .targets = { 3, 9 } },
	{ "a stranger adds himself", GROUPCHANGE_ADD, 9, .want = GROUP_NOT_MEMBER,
	  .targets = { 9 } },
	/* Roles: all admins have the same rights, also over each other. */
	{ "a member removes", GROUPCHANGE_REMOVE, 2, .want = GROUP_FORBIDDEN, .targets = { 3 } },
	{ "a member makes himself admin", GROUPCHANGE_ROLE, 2, GROUP_ROLE_ADMIN,
	  .want = GROUP_FORBIDDEN, .targets = { 2 } },
	{ "the creator makes an admin", GROUPCHANGE_ROLE, 1, GROUP_ROLE_ADMIN, .targets = { 2 } },
	{ "an admin makes an admin", GROUPCHANGE_ROLE, 2, GROUP_ROLE_ADMIN, .targets = { 3 } },
	{ "an admin demotes an admin", GROUPCHANGE_ROLE, 3, GROUP_ROLE_MEMBER, .targets = { 1 } },
	{ "the creator has no special right", GROUPCHANGE_REMOVE, 1, .want = GROUP_FORBIDDEN,
	  .targets = { 4 } },
	{ "an admin again", GROUPCHANGE_ROLE, 3, GROUP_ROLE_ADMIN, .targets = { 1 } },
	{ "an admin removes itself", GROUPCHANGE_REMOVE, 3, .want = GROUP_FORBIDDEN,
	  .targets = { 3 } },
	{ "an admin approves itself", GROUPCHANGE_APPROVE, 3, .want = GROUP_FORBIDDEN,
	  .targets = { 3 } },
	{ "one of two is none", GROUPCHANGE_REMOVE, 3, .want = GROUP_NO_TARGET,
	  .targets = { 4, 9 } },
	{ "an admin steps down", GROUPCHANGE_ROLE, 3, GROUP_ROLE_MEMBER, .targets = { 3 } },
	/* Settings, and rules that restrict actions to admins. */
	{ "title", GROUPCHANGE_TITLE, 4, .data = "sealed anew" },
	{ "timer", GROUPCHANGE_TIMER, 4, .number = 86400 },
	{ "a member's rules", GROUPCHANGE_RULES, 4, .number = 1, .want = GROUP_FORBIDDEN },
	{ "unknown rules", GROUPCHANGE_RULES, 2, .number = 16, .want = GROUP_BAD_RULES },
	{ "rules", GROUPCHANGE_RULES, 2, .number = 7 },
	{ "admins add", GROUPCHANGE_ADD, 4, .want = GROUP_FORBIDDEN, .targets = { 7 } },
	{ "admins name", GROUPCHANGE_TITLE, 4, .want = GROUP_FORBIDDEN },
	{ "any member rekeys", GROUPCHANGE_REKEY, 4, .data = "the hash of the next table key.." },
	{ "a stranger rekeys", GROUPCHANGE_REKEY, 9, .data = "the hash of the next table key..",
	  .want = GROUP_NOT_MEMBER },
	/* Joining by invite link. Removing a member revokes the link. */
	{ "join without a link", GROUPCHANGE_JOIN, 7, .invite = 50, .want = GROUP_BAD_INVITE },
	{ "a member's link", GROUPCHANGE_INVITE, 4, .data = "2", .want = GROUP_FORBIDDEN },
	{ "link", GROUPCHANGE_INVITE, 2, .data = "2" },
	{ "join by another link", GROUPCHANGE_JOIN, 7, .invite = 49, .want = GROUP_BAD_INVITE },
	{ "join", GROUPCHANGE_JOIN, 7, .invite = 50 },
	{ "join again", GROUPCHANGE_JOIN, 7, .invite = 50, .want = GROUP_ALREADY_MEMBER },
	{ "a device is lost", GROUPCHANGE_DEVICE, 7, .number = 12 },
	{ "its list is obsolete", GROUPCHANGE_LEAVE, 7, .want = GROUP_OLD_LIST },
	{ "a stranger's device", GROUPCHANGE_DEVICE, 8, .number = 12, .want = GROUP_NOT_MEMBER },
	{ "remove, and the link ends", GROUPCHANGE_REMOVE, 2, .targets = { 5, 7 } },
	{ "the removed one comes back", GROUPCHANGE_JOIN, 7, .invite = 50,
	  .want = GROUP_BAD_INVITE },
	/* A promotion gives no protection from the other admins. */
	{ "a third admin", GROUPCHANGE_ROLE, 1, GROUP_ROLE_ADMIN, .targets = { 4 } },
	{ "an admin removes an admin", GROUPCHANGE_REMOVE, 2, .targets = { 4 } },
	{ "who was removed", GROUPCHANGE_LEAVE, 4, .want = GROUP_NOT_MEMBER },
	/* A member who registers again has no rights until it is approved or joins. */
	{ "link again", GROUPCHANGE_INVITE, 1, .data = "3" },
	{ "a member re-registers", GROUPCHANGE_REREGISTERED, 3, .number = 2 },
	{ "unapproved: leave", GROUPCHANGE_LEAVE, 3, .want = GROUP_FORBIDDEN },
	{ "unapproved: promotion", GROUPCHANGE_ROLE, 1, GROUP_ROLE_ADMIN, .want = GROUP_FORBIDDEN,
	  .targets = { 3 } },
	{ "unapproved: join", GROUPCHANGE_JOIN, 3, .invite = 51 },
	{ "an admin re-registers", GROUPCHANGE_REREGISTERED, 2, .number = 2 },
	{ "and the link ends", GROUPCHANGE_JOIN, 2, .invite = 51, .want = GROUP_BAD_INVITE },
	{ "admins approve", GROUPCHANGE_APPROVE, 6, .want = GROUP_FORBIDDEN, .targets = { 2 } },
	{ "no rules", GROUPCHANGE_RULES, 1, .number = 0 },
	{ "unapproved: approve", GROUPCHANGE_APPROVE, 2, .want = GROUP_FORBIDDEN,
	  .targets = { 2 } },
	{ "a member approves", GROUPCHANGE_APPROVE, 6, .targets = { 2 } },
	{ "approved: timer", GROUPCHANGE_TIMER, 2, .number = 60 },
	{ "approved: no admin", GROUPCHANGE_RULES, 2, .want = GROUP_FORBIDDEN },
	{ "a member replaces an identity", GROUPCHANGE_APPROVE, 6, .want = GROUP_FORBIDDEN,
	  .targets = { 2 } },
	{ "an admin replaces an identity", GROUPCHANGE_APPROVE, 1, .targets = { 2 } },
	{ "approve a non-member", GROUPCHANGE_APPROVE, 1, .want = GROUP_NO_TARGET,
	  .targets = { 9 } },
	/* Under the rule 8, the link only allows a request, which an admin answers. */
	{ "a link for requests", GROUPCHANGE_INVITE, 1, .data = "4" },
	{ "admins admit", GROUPCHANGE_RULES, 1, .number = GROUPRULES_JOIN },
	{ "join without asking", GROUPCHANGE_JOIN, 7, .invite = 52, .want = GROUP_FORBIDDEN },
	{ "ask by another link", GROUPCHANGE_JOIN, 7, .number = 1, .invite = 51,
	  .want = GROUP_BAD_INVITE },
	{ "ask", GROUPCHANGE_JOIN, 7, .number = 1, .invite = 52 },
	{ "ask again", GROUPCHANGE_JOIN, 7, .number = 1, .invite = 52,
	  .want = GROUP_ALREADY_MEMBER },
	{ "waiting: join", GROUPCHANGE_JOIN, 7, .invite = 52, .want = GROUP_FORBIDDEN },
	{ "waiting: timer", GROUPCHANGE_TIMER, 7, .want = GROUP_FORBIDDEN },
	{ "waiting: grant", GROUPCHANGE_APPROVE, 7, .number = 1, .want = GROUP_FORBIDDEN,
	  .targets = { 7 } },
	{ "a member grants", GROUPCHANGE_APPROVE, 6, .number = 1, .want = GROUP_FORBIDDEN,
	  .targets = { 7 } },
	{ "the waiting one re-registers", GROUPCHANGE_REREGISTERED, 7, .number = 2 },
	{ "and is still waiting", GROUPCHANGE_APPROVE, 6, .want = GROUP_NO_TARGET,
	  .targets = { 7 } },
	{ "deny a member", GROUPCHANGE_REMOVE, 1, .number = 1, .want = GROUP_NO_TARGET,
	  .targets = { 6 } },
	{ "a member withdraws", GROUPCHANGE_LEAVE, 6, .number = 1, .want = GROUP_FORBIDDEN },
	{ "deny, and the link stays", GROUPCHANGE_REMOVE, 1, .number = 1, .targets = { 7 } },
	{ "ask after the denial", GROUPCHANGE_JOIN, 7, .number = 1, .invite = 52 },
	{ "withdraw", GROUPCHANGE_LEAVE, 7, .number = 1 },
	{ "ask after the withdrawal", GROUPCHANGE_JOIN, 7, .number = 1, .invite = 52 },
	{ "grant to another key", GROUPCHANGE_APPROVE, 1, .number = 1, .want = GROUP_NO_TARGET,
	  .targets = { 7 }, .other_key = true },
	{ "grant", GROUPCHANGE_APPROVE, 1, .number = 1, .targets = { 7 } },
	{ "granted: leave", GROUPCHANGE_LEAVE, 7, .want = GROUP_ACCEPTED },
	/* A group without an admin cannot be joined. */
	{ "remove two", GROUPCHANGE_REMOVE, 1, .targets = { 2, 6 } },
	{ "link once more", GROUPCHANGE_INVITE, 1, .data = "3" },
	{ "the last admin is erased", GROUPCHANGE_EVICTED, 1, .want = GROUP_ACCEPTED },
	{ "no member has inherited", GROUPCHANGE_RULES, 3, .want = GROUP_FORBIDDEN },
	{ "the last one leaves", GROUPCHANGE_LEAVE, 3, .want = GROUP_ACCEPTED },
	{ "into the empty group", GROUPCHANGE_JOIN, 6, .invite = 51, .want = GROUP_BAD_INVITE },
};

/* Builds and signs the change that step `p` describes, based on group state `s`. */
static void build_change(const struct step *p, const struct groupstate *s, struct groupchange *c)
{
	struct sign_key invite;

	groupstate_init_change(s, c, p->action, p->actor, 1);
	c->group = GROUP;
	if (groupchange_is_server_issued(c))
		c->device = 0;
	if (p->action == GROUPCHANGE_CREATE) {
		c->epoch = 1;
		memset(c->previous, 0, sizeof c->previous);
	} else if (!s->group) { /* no group exists yet, so invent a predecessor */
		c->epoch = 2;
		memset(c->previous, 1, sizeof c->previous);
	}
	c->role = p->role;
	c->number = p->number;
	while (c->n < 4 && p->targets[c->n]) {
		c->targets[c->n] = p->targets[c->n];
		c->n++;
	}
	if (p->action == GROUPCHANGE_INVITE) {
		invite = group_signer_key((uint64_t)p->data[0]); /* '2' is 50 */
		memcpy(c->data, invite.public, c->data_len = 32);
	} else if (p->data) {
		memcpy(c->data, p->data, c->data_len = (uint16_t)strlen(p->data));
	}
	sign_change(c, p->invite);
	if (p->other_key) {
		const struct sign_key key = group_signer_key(c->actor);
		const struct devlist other = group_signer_list(99);

		c->identities[0] = group_identity_of(&other);
		groupchange_sign(c, &key, NULL);
	}
}

static json_t *step_to_json(const struct step *p, const struct groupchange *c,
			    const struct groupstate *s, const struct buf *bytes)
{
	json_t *targets = json_array(), *v;
	struct buf b = BUF_INIT;
	uint32_t i;

	for (i = 0; i < c->n; i++)
		json_array_append_new(targets, golden_id(c->targets[i]));
	groupstate_encode(&b, s);
	v = json_pack("{s:s,s:i,s:I,s:o,s:I,s:o,s:i,s:o,s:I,s:i,s:o,s:s,s:o}", "what", p->label,
		      "action", c->action, "epoch", (json_int_t)c->epoch, "actor",
		      golden_id(c->actor), "device", (json_int_t)c->device, "targets", targets,
		      "role", c->role, "data", golden_hex(c->data, c->data_len), "number",
		      (json_int_t)c->number, "link_seed", p->invite, "bytes",
		      golden_hex(bytes->data, bytes->len), "verdict", group_verdict_name(p->want),
		      "state", s->group ? golden_hex(b.data, b.len) : json_null());
	buf_release(&b);
	return v;
}

static void test_scenario_matches_golden_file(void **state)
{
	struct groupstate *s = xcalloc(1, sizeof *s), *before = xmalloc(sizeof *before);
	struct groupchange *c = xmalloc(sizeof *c), *got = xmalloc(sizeof *got);
	json_t *steps = json_array();
	struct buf b = BUF_INIT;
	struct err e = { 0 };
	size_t i;

	(void)state;
	for (i = 0; i < sizeof scenario / sizeof *scenario; i++) {
		build_change(&scenario[i], s, c);
		buf_clear(&b);
		groupchange_encode(&b, c);
		if (groupchange_decode(got, b.data, b.len, &e))
			fail_msg("%s: %s", scenario[i].label, e.msg);
		assert_memory_equal(got, c, sizeof *c);
		assert_int_equal(groupchange_verify(got, &e), 0);
		memcpy(before, s, sizeof *s);
		if (groupstate_apply(s, got) != scenario[i].want)
			fail_msg("%s: expected %s", scenario[i].label,
				 group_verdict_name(scenario[i].want));
		if (scenario[i].want == GROUP_ACCEPTED) {
			assert_int_equal(s->epoch, before->epoch + 1);
			assert_memory_equal(s->hash, c->hash, 32);
		} else {
			assert_memory_equal(s, before, sizeof *s);
		}
		json_array_append_new(steps, step_to_json(&scenario[i], c, s, &b));
	}
	assert_int_equal(s->n, 0);
	assert_true(golden_matches(
		GOLDEN,
		json_pack("{s:s,s:o,s:o}", "about",
			  "Signed group changes in order (docs/reference/protocol.md), the verdict "
			  "on each, "
			  "and the state after it. An account's device signs with a key from 32 "
			  "bytes of the "
			  "account's number; link keys are made of link_seed in the same way.",
			  "group", golden_id(GROUP), "steps", steps)));
	buf_release(&b);
	free(s);
	free(before);
	free(c);
	free(got);
}

/* ---- malformed and forged changes --------------------------------------------------- */

/* Returns a new group with admin 1 and members 2 and 3. */
static struct groupstate *new_group(void)
{
	static const struct step create = { "", GROUPCHANGE_CREATE, 1, .targets = { 2, 3 } };
	struct groupstate *s = xcalloc(1, sizeof *s);
	struct groupchange *c = xmalloc(sizeof *c);

	build_change(&create, s, c);
	assert_int_equal(groupstate_apply(s, c), GROUP_ACCEPTED);
	free(c);
	return s;
}

static void test_requests_to_join_are_limited(void **state)
{
	struct step step = { "", GROUPCHANGE_INVITE, 1, .data = "2" };
	struct groupchange *c = xmalloc(sizeof *c);
	struct groupstate *s = new_group();

	(void)state;
	build_change(&step, s, c);
	assert_int_equal(groupstate_apply(s, c), GROUP_ACCEPTED);
	for (uint8_t i = 0; i <= GROUPSTATE_WAITING_MAX; i++) {
		step = (struct step){ "", GROUPCHANGE_JOIN, 10 + i, .number = 1, .invite = 50 };
		build_change(&step, s, c);
		assert_int_equal(groupstate_apply(s, c),
				 i < GROUPSTATE_WAITING_MAX ? GROUP_ACCEPTED : GROUP_FULL);
	}
	free(c);
	free(s);
}

static int encode_and_decode(const struct groupchange *c)
{
	struct groupchange *got = xmalloc(sizeof *got);
	struct buf b = BUF_INIT;
	struct err e = { 0 };
	int rv;

	groupchange_encode(&b, c);
	rv = groupchange_decode(got, b.data, b.len, &e);
	assert_true(rv == 0 || (rv == ERR_FORMAT && e.msg[0] && got->actor == 0));
	buf_release(&b);
	free(got);
	return rv;
}

static void test_malformed_changes_are_rejected(void **state)
{
	static const struct step add = { "", GROUPCHANGE_ADD, 1, .targets = { 5, 6 } };
	struct groupstate *s = new_group();
	struct groupchange *good = xmalloc(sizeof *good), *x = xmalloc(sizeof *x);

	(void)state;
	build_change(&add, s, good);
#define EXPECT_DECODE(want, ...)                              \
	do {                                                  \
		memcpy(x, good, sizeof *x);                   \
		__VA_ARGS__;                                  \
		assert_int_equal(encode_and_decode(x), want); \
	} while (0)
	EXPECT_DECODE(0, (void)0);
	EXPECT_DECODE(ERR_FORMAT, x->group &= ~(1ull << 63));
	EXPECT_DECODE(ERR_FORMAT, x->epoch = 0);
	EXPECT_DECODE(ERR_FORMAT, x->epoch = 1);
	EXPECT_DECODE(ERR_FORMAT, x->list.account++);
	EXPECT_DECODE(ERR_FORMAT, x->identities[0].list_epoch = 0);
	EXPECT_DECODE(ERR_FORMAT, x->action = 0);
	EXPECT_DECODE(ERR_FORMAT, x->action = GROUPCHANGE_REKEY + 1);
	EXPECT_DECODE(ERR_FORMAT, x->action = GROUPCHANGE_CREATE);
	EXPECT_DECODE(ERR_FORMAT, x->action = GROUPCHANGE_LEAVE); /* must not have targets */
	EXPECT_DECODE(ERR_FORMAT, x->action = GROUPCHANGE_ROLE);
	EXPECT_DECODE(ERR_FORMAT, x->action = GROUPCHANGE_DEVICE);
	EXPECT_DECODE(ERR_FORMAT, x->actor = 0);
	EXPECT_DECODE(ERR_FORMAT, x->actor |= 1ull << 63);
	EXPECT_DECODE(ERR_FORMAT, x->device = 0);
	EXPECT_DECODE(ERR_FORMAT, x->n = 0);
	EXPECT_DECODE(ERR_FORMAT, x->targets[1] = 5);
	EXPECT_DECODE(ERR_FORMAT, x->targets[1] = 4);
	EXPECT_DECODE(ERR_FORMAT, x->targets[0] = 0);
	EXPECT_DECODE(ERR_FORMAT, x->targets[1] |= 1ull << 63);
	EXPECT_DECODE(ERR_FORMAT, x->role = GROUP_ROLE_MEMBER);
	EXPECT_DECODE(ERR_FORMAT, x->number = 1);
	EXPECT_DECODE(ERR_FORMAT, x->data_len = 1);
	EXPECT_DECODE(ERR_FORMAT, x->action = GROUPCHANGE_INVITE; x->n = 0; x->data_len = 31);
	EXPECT_DECODE(0, x->action = GROUPCHANGE_INVITE; x->n = 0; x->data_len = 32);
	EXPECT_DECODE(ERR_FORMAT, x->action = GROUPCHANGE_ROLE; x->n = 1; x->role = 3);
	EXPECT_DECODE(ERR_FORMAT, x->action = GROUPCHANGE_ROLE; x->role = 1);
	EXPECT_DECODE(0, x->action = GROUPCHANGE_ROLE; x->n = 1; x->role = 1);
#undef EXPECT_DECODE
	free(s);
	free(good);
	free(x);
}

#define CHAIN_MAX 3

static size_t count_authentic(const struct groupchange *c, size_t n)
{
	static struct groupchange_cache cache;
	struct buf encoded[CHAIN_MAX] = { 0 };
	struct bytes changes[CHAIN_MAX] = {};
	size_t authentic;

	for (size_t i = 0; i < n; i++) {
		groupchange_encode(&encoded[i], &c[i]);
		changes[i] = buf_bytes(&encoded[i]);
	}
	authentic = groupchange_verify_chain(changes, n, &cache);
	for (size_t i = 0; i < n; i++)
		buf_release(&encoded[i]);
	return authentic;
}

/* Signs the change that follows c[-1]. */
static void continue_chain(struct groupchange *c, enum groupchange_action action, uint64_t actor)
{
	*c = c[-1];
	c->epoch++;
	c->action = (uint8_t)action;
	c->actor = actor;
	memcpy(c->previous, c[-1].hash, SHA256_LEN);
	sign_change(c, 50);
}

static void test_only_its_own_device_vouches_for_an_earlier_change(void **state)
{
	const struct sign_key wrong = group_signer_key(8);
	struct groupchange *c = xcalloc(CHAIN_MAX, sizeof *c);
	struct groupstate *s = new_group();

	(void)state;
	build_change(&(struct step){ "", GROUPCHANGE_TIMER, .actor = 1 }, s, &c[0]);
	groupchange_sign(&c[0], &wrong, NULL);
	continue_chain(&c[1], GROUPCHANGE_TIMER, 2);
	assert_int_equal(count_authentic(c, 2), 0);
	continue_chain(&c[2], GROUPCHANGE_TIMER, 1);
	assert_int_equal(count_authentic(c, 3), 3);
	/* The later signature is invalid. */
	groupchange_sign(&c[2], &wrong, NULL);
	assert_int_equal(count_authentic(c, 3), 0);
	/* It was made without knowledge of the chain. */
	continue_chain(&c[2], GROUPCHANGE_JOIN, 1);
	assert_int_equal(count_authentic(c, 3), 0);
	continue_chain(&c[2], GROUPCHANGE_LEAVE, 1);
	c[2].epoch = GROUPCHANGE_ANY_EPOCH;
	sign_change(&c[2], 0);
	assert_int_equal(count_authentic(c, 3), 0);
	/* It belongs to another chain. */
	continue_chain(&c[2], GROUPCHANGE_TIMER, 1);
	c[0].number = 60;
	assert_int_equal(count_authentic(c, 3), 0);
	/* The earlier change names another device of the account. */
	c[0].device++;
	groupchange_sign(&c[0], &wrong, NULL);
	continue_chain(&c[1], GROUPCHANGE_TIMER, 1);
	c[1].device = c[2].device;
	sign_change(&c[1], 0);
	assert_int_equal(count_authentic(&c[1], 1), 1);
	assert_int_equal(count_authentic(c, 2), 0);
	/* It claims the ID of another group. */
	c[0] = c[2];
	c[0].action = GROUPCHANGE_CREATE;
	c[0].epoch = 1;
	groupchange_sign(&c[0], &wrong, NULL);
	continue_chain(&c[1], GROUPCHANGE_TIMER, 1);
	assert_int_equal(count_authentic(c, 2), 0);
	free(s);
	free(c);
}

static void test_forged_signatures_are_rejected(void **state)
{
	static const struct step invite = { "", GROUPCHANGE_INVITE, 1, .data = "2" };
	static const struct step join = { "", GROUPCHANGE_JOIN, 7, .invite = 50 };
	struct groupstate *s = new_group();
	struct groupchange *c = xmalloc(sizeof *c), *x = xmalloc(sizeof *x);
	struct sign_key key8 = group_signer_key(8), invite_key = group_signer_key(50);

	(void)state;
	build_change(&invite, s, c);
	assert_int_equal(groupstate_apply(s, c), GROUP_ACCEPTED);
	build_change(&join, s, c);
	assert_int_equal(groupchange_verify(c, NULL), 0);
	/* The list names a key that its identity has not signed. */
	memcpy(x, c, sizeof *x);
	memcpy(x->list.devices[0].identity, key8.public, sizeof key8.public);
	groupchange_sign(x, &key8, &invite_key);
	assert_int_equal(groupchange_verify(x, NULL), ERR_SIGNATURE);
	/* A cache vouches neither for a similar list, nor for one that has failed before. */
	for (unsigned i = 0; i < 2; i++) {
		assert_int_equal(count_authentic(c, 1), 1);
		assert_int_equal(count_authentic(x, 1), 0);
	}
	/* Account 8 replays the invite signature from account 7's join. */
	memcpy(x, c, sizeof *x);
	x->actor = 8;
	group_signer_sign(x, &key8);
	memcpy(x->invite_signature, c->invite_signature, 64);
	assert_int_equal(groupchange_verify(x, NULL), 0);
	assert_int_equal(groupstate_apply(s, x), GROUP_BAD_INVITE);
	/* The actor's signature and the invite signature are swapped. */
	memcpy(x, c, sizeof *x);
	memcpy(x->signature, c->invite_signature, 64);
	memcpy(x->invite_signature, c->signature, 64);
	assert_int_equal(groupchange_verify(x, NULL), ERR_SIGNATURE);
	assert_int_equal(groupstate_apply(s, x), GROUP_BAD_INVITE);
	/* The server adds a target to a change that the owner has signed. */
	build_change(&(struct step){ "", GROUPCHANGE_ADD, 1, .targets = { 5 } }, s, x);
	x->targets[x->n++] = 666;
	assert_int_equal(groupchange_verify(x, NULL), ERR_SIGNATURE);
	assert_int_equal(groupstate_apply(s, c), GROUP_ACCEPTED);
	assert_false(groupchange_verify_invite(x, invite_key.public));
	free(s);
	free(c);
	free(x);
}

/* A change applies only to the epoch, predecessor hash and group for which it was made. */
static void test_change_must_extend_the_current_state(void **state)
{
	static const struct step title = { "", GROUPCHANGE_TITLE, 2, .data = "a" };
	struct groupstate *s = new_group();
	struct groupchange *c = xmalloc(sizeof *c), *x = xmalloc(sizeof *x);

	(void)state;
	build_change(&title, s, c);
	memcpy(x, c, sizeof *x);
	x->epoch++;
	assert_int_equal(groupstate_apply(s, x), GROUP_STALE);
	x->epoch = c->epoch;
	x->previous[31] ^= 1;
	assert_int_equal(groupstate_apply(s, x), GROUP_FORKED);
	memcpy(x, c, sizeof *x);
	x->group++;
	assert_int_equal(groupstate_apply(s, x), GROUP_UNKNOWN);
	assert_int_equal(groupstate_apply(s, c), GROUP_ACCEPTED);
	assert_int_equal(groupstate_apply(s, c), GROUP_STALE); /* a replay is rejected */
	free(s);
	free(c);
	free(x);
}

/* ---- limits and invariants ---------------------------------------------------------- */

static void test_new_identity_replaces_a_request_to_join(void **state)
{
	const struct devlist first = group_signer_list(7), second = group_signer_list(99);
	const struct sign_key invite = group_signer_key(52);
	struct groupchange *c = xmalloc(sizeof *c);
	struct groupstate *s = new_group();

	(void)state;
	memcpy(s->invite_key, invite.public, sizeof s->invite_key);
	for (int i = 0; i < 2; i++) {
		groupstate_init_change(s, c, GROUPCHANGE_JOIN, 7, 1);
		c->number = GROUPCHANGE_REQUEST;
		c->list = i ? second : first;
		groupchange_sign(c, &invite, &invite);
		assert_int_equal(groupstate_apply(s, c), GROUP_ACCEPTED);
	}
	assert_true(groupstate_has_asked(s, 7, &second) && !groupstate_has_asked(s, 7, &first));
	free(c);
	free(s);
}

static void test_member_and_size_limits(void **state)
{
	struct groupstate *s = new_group(), *got = xmalloc(sizeof *got);
	struct groupchange *c = xmalloc(sizeof *c);
	struct buf b = BUF_INIT;
	uint64_t next = 10;

	(void)state;
	while (s->n < GROUPSTATE_MEMBERS_MAX) {
		groupstate_init_change(s, c, GROUPCHANGE_ADD, 2, 1);
		while (c->n < GROUPCHANGE_TARGETS_MAX && s->n + c->n < GROUPSTATE_MEMBERS_MAX)
			c->targets[c->n++] = next++ << 40;
		sign_change(c, 0);
		assert_int_equal(encode_and_decode(c), 0);
		assert_int_equal(groupstate_apply(s, c), GROUP_ACCEPTED);
	}
	groupstate_init_change(s, c, GROUPCHANGE_ADD, 2, 1);
	c->targets[c->n++] = 5;
	sign_change(c, 0);
	assert_int_equal(groupstate_apply(s, c), GROUP_FULL);

	/* The largest state and the largest change encode to exactly their size limits. */
	s->title_len = sizeof s->title;
	for (uint32_t i = s->n - GROUPSTATE_WAITING_MAX; i < s->n; i++) {
		s->identities[i] = (struct group_identity){ 0 };
		s->waiting[i] = 1;
	}
	groupstate_encode(&b, s);
	assert_int_equal(b.len, GROUPSTATE_BYTES_MAX);
	assert_int_equal(groupstate_decode(got, b.data, b.len, NULL), 0);
	assert_memory_equal(got, s, sizeof *s);
	memset(c, 0xff, sizeof *c);
	c->action = GROUPCHANGE_CREATE;
	c->n = GROUPCHANGE_TARGETS_MAX;
	c->data_len = GROUPCHANGE_DATA_MAX;
	c->list.n = DEVLIST_DEVICES_MAX;
	c->list.has_succession = true;
	for (unsigned i = 0; i < c->list.n; i++)
		c->list.devices[i].has_state_key = true;
	c->role = 0;
	c->number = 0;
	buf_clear(&b);
	groupchange_encode(&b, c);
	assert_int_equal(b.len, GROUPCHANGE_BYTES_MAX);
	buf_release(&b);
	free(s);
	free(got);
	free(c);
}

/* Generates a random change. The actor is usually a member of the group. */
static void random_change(struct rand *r, const struct groupstate *s, struct groupchange *c)
{
	uint64_t actor = s->n && rand_below(r, 4) ? s->members[rand_below(r, s->n)] :
						    1 + rand_below(r, 30);
	uint64_t target = s->n && rand_below(r, 2) ? s->members[rand_below(r, s->n)] :
						     1 + rand_below(r, 20);

	groupstate_init_change(s, c, (enum groupchange_action)(2 + rand_below(r, 14)), actor, 1);
	if (c->action == GROUPCHANGE_ADD || c->action == GROUPCHANGE_REMOVE)
		for (; c->n < 1 + target % 3; target += 1 + rand_below(r, 5))
			c->targets[c->n++] = target;
	if (c->action == GROUPCHANGE_ROLE) {
		c->targets[c->n++] = target;
		c->role = (uint8_t)(1 + rand_below(r, 2));
	}
	if (c->action == GROUPCHANGE_APPROVE)
		c->targets[c->n++] = target;
	if (c->action == GROUPCHANGE_RULES)
		c->number = (uint32_t)rand_below(r, 17);
	for (uint32_t i = 0; i < c->n; i++) {
		c->list = group_signer_list(c->targets[i]);
		c->identities[i] = group_identity_of(&c->list);
	}
	c->list = group_signer_list(actor);
	rand_fill(r, c->hash, sizeof c->hash); /* the change is left unsigned */
}

/* A rejected change leaves the state untouched. After an accepted change the state still decodes,
 * no role was inherited, and only an admin has demoted or removed another member. */
static void test_random_changes_preserve_invariants(void **state)
{
	struct groupstate *s = new_group(), *before = xmalloc(sizeof *before);
	struct groupchange *c = xmalloc(sizeof *c);
	unsigned i, k, accepted[GROUPCHANGE_REKEY + 1] = { 0 };
	struct buf b = BUF_INIT;
	struct err e = { 0 };
	struct rand r;

	(void)state;
	rand_seeded(&r, 5);
	for (i = 0; i < 50000; i++) {
		memcpy(before, s, sizeof *s);
		random_change(&r, s, c);
		if (groupstate_apply(s, c) != GROUP_ACCEPTED) {
			assert_memory_equal(s, before, sizeof *s);
			continue;
		}
		accepted[c->action]++;
		for (k = 0; k < before->n; k++) {
			uint64_t a = before->members[k];

			if (a != c->actor && groupstate_role(s, a) < before->roles[k])
				assert_int_equal(groupstate_role(before, c->actor),
						 GROUP_ROLE_ADMIN);
			if (groupstate_role(s, a) > before->roles[k])
				assert_int_equal(c->action, GROUPCHANGE_ROLE);
		}
		buf_clear(&b);
		groupstate_encode(&b, s);
		if (groupstate_decode(before, b.data, b.len, &e))
			fail_msg("after %u changes, by action %u: %s", i, c->action, e.msg);
		assert_memory_equal(before, s, sizeof *s);
		if (!memchr(s->roles, GROUP_ROLE_ADMIN, s->n) && (!s->n || !rand_below(&r, 10))) {
			free(s);
			s = new_group();
		}
	}
	for (i = GROUPCHANGE_ADD; i <= GROUPCHANGE_REKEY; i++)
		if (i != GROUPCHANGE_JOIN)
			assert_true(accepted[i] > 20);
	buf_release(&b);
	free(s);
	free(before);
	free(c);
}

static void test_malformed_states_are_rejected(void **state)
{
	struct groupstate *good = new_group(), *x = xmalloc(sizeof *x), *got = xmalloc(sizeof *got);
	struct buf b = BUF_INIT;
	size_t i;

	(void)state;
	groupstate_encode(&b, good);
	for (i = 0; i < b.len; i++)
		assert_int_equal(groupstate_decode(got, b.data, i, NULL), ERR_FORMAT);
#define EXPECT_DECODE(want, ...)                                                     \
	do {                                                                         \
		memcpy(x, good, sizeof *x);                                          \
		__VA_ARGS__;                                                         \
		buf_clear(&b);                                                       \
		groupstate_encode(&b, x);                                            \
		assert_int_equal(groupstate_decode(got, b.data, b.len, NULL), want); \
	} while (0)
	EXPECT_DECODE(0, (void)0);
	EXPECT_DECODE(ERR_FORMAT, x->group = 5);
	EXPECT_DECODE(ERR_FORMAT, x->epoch = 0);
	EXPECT_DECODE(ERR_FORMAT, x->rules = 16);
	EXPECT_DECODE(ERR_FORMAT, x->identities[0] = x->identities[3]); /* an unapproved admin */
	EXPECT_DECODE(0, x->roles[0] = GROUP_ROLE_MEMBER);		/* no admin */
	EXPECT_DECODE(ERR_FORMAT, x->roles[1] = GROUP_ROLE_ADMIN + 1);
	EXPECT_DECODE(ERR_FORMAT, x->roles[2] = GROUP_ROLE_NONE);
	EXPECT_DECODE(ERR_FORMAT, x->members[1] = 3);
	EXPECT_DECODE(ERR_FORMAT, x->members[0] = 0);
	EXPECT_DECODE(0, x->n = 0);
	EXPECT_DECODE(ERR_FORMAT, x->n = 0; x->invite_key[0] = 1); /* invite to an empty group */
#undef EXPECT_DECODE
	buf_release(&b);
	free(good);
	free(x);
	free(got);
}

static void test_send_permission_follows_membership_and_rules(void **state)
{
	struct groupstate *s = new_group();

	(void)state;
	assert_true(groupstate_may_send(s, 2, CLASS_MESSAGE));
	assert_false(groupstate_may_send(s, 9, CLASS_CONTROL));
	s->rules = GROUPRULES_SEND;
	assert_true(groupstate_may_send(s, 1, CLASS_MESSAGE));
	assert_false(groupstate_may_send(s, 2, CLASS_MESSAGE));
	assert_true(groupstate_may_send(s, 2, CLASS_CONTROL));
	free(s);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_only_its_own_device_vouches_for_an_earlier_change),
		cmocka_unit_test(test_scenario_matches_golden_file),
		cmocka_unit_test(test_malformed_changes_are_rejected),
		cmocka_unit_test(test_forged_signatures_are_rejected),
		cmocka_unit_test(test_change_must_extend_the_current_state),
		cmocka_unit_test(test_member_and_size_limits),
		cmocka_unit_test(test_new_identity_replaces_a_request_to_join),
		cmocka_unit_test(test_requests_to_join_are_limited),
		cmocka_unit_test(test_random_changes_preserve_invariants),
		cmocka_unit_test(test_malformed_states_are_rejected),
		cmocka_unit_test(test_send_permission_follows_membership_and_rules),
	};
	return cmocka_run_group_tests(tests, NULL, NULL);
}
