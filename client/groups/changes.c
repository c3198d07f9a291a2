/* Implements client/quipu_groups.h. The session manager signs and submits the changes, and
 * info_sync.c distributes the groups' info. */
#include "base/codec/utf8.h"
#include "client/contacts/group_info.h"
#include "client/contacts/names.h"
#include "client/content/text.h"
#include "client/groups/info_sync.h"
#include "client/groups/member_profiles.h"
#include "client/quipu_groups.h"
#include "client/runtime/if_match.h"
#include "client/timeline/exchange/invitations.h"

#include <inttypes.h>
#include <stdio.h>

#define INVITATIONS_MAX 256    /* the server's limit */
#define NEW_GROUP (1ull << 63) /* stands for an ID that is yet to be derived */

static_assert((int)QUIPU_ROLE_ADMIN == GROUP_ROLE_ADMIN && (int)QUIPU_RULE_JOIN == GROUPRULES_JOIN,
	      "the API uses the values of the group change format");
static_assert(QUIPU_DESCRIPTION_MAX == CONTENT_DESCRIPTION_MAX, "both limit a description");

/* ---- Reading ----------------------------------------------------------------------------- */

/* The server may not have reported a new identity to the group. */
static bool needs_approval(struct quipu *q, const struct groupstate *s, uint32_t i)
{
	struct sessions_peer_info pinned;

	runtime_read_keys(q, s->members[i], &pinned);
	return !s->admitted[i] || (pinned.epoch > s->admitted[i] &&
				   memcmp(pinned.fingerprint, s->identities[i].fingerprint,
					  sizeof pinned.fingerprint) != 0);
}

/* `s` is NULL for a group whose changes have not been fetched yet. */
static void describe_group(struct quipu *q, void *result, struct quipu_group *g,
			   const struct group_info *info, const struct groupstate *s)
{
	struct quipu_picture *shown = result_alloc(result, sizeof *shown);
	struct quipu_member *members;
	uint64_t *requests;
	struct buf extras = BUF_INIT;
	struct group_details d = { 0 };
	uint32_t i;

	g->title = info ? result_copy(result, info->title, strlen(info->title)) : "";
	if (info)
		group_info_get(q, info, &d, &extras);
	if (d.picture.len)
		*shown = (struct quipu_picture){ result_copy(result, d.picture.data, d.picture.len),
						 d.picture.len };
	g->picture = shown;
	g->description = d.description.len ?
				 result_copy(result, d.description.data, d.description.len) :
				 "";
	prim_wipe_buf(&extras);
	if (!s)
		return;
	g->epoch = s->epoch;
	g->rules = s->rules;
	g->timer_s = s->timer;
	if (!info || !(info->flags & GROUP_DENIED)) {
		g->waiting = groupstate_is_waiting(s, q->account);
		g->role = g->waiting ? QUIPU_ROLE_NONE :
				       (enum quipu_role)groupstate_role(s, q->account);
	}
	g->has_invitation = !prim_is_zero(s->invite_key, sizeof s->invite_key);
	g->members = members = result_alloc(result, (s->n + 1) * sizeof *members);
	g->requests = requests = result_alloc(result, (s->n + 1) * sizeof *requests);
	for (i = 0; i < s->n && !g->waiting; i++)
		if (s->waiting[i])
			requests[g->n_requests++] = s->members[i];
		else
			members[g->n_members++] = (struct quipu_member){
				s->members[i], (enum quipu_role)s->roles[i], needs_approval(q, s, i)
			};
}

int quipu_get_groups(struct quipu *q, struct quipu_groups **groups, struct quipu_error *error)
{
	int rv = runtime_enter(q, RUNTIME_ACCOUNT, error);
	const struct group_table *t;
	struct quipu_groups *list;
	struct quipu_group *items;
	size_t i;

	*groups = NULL;
	if (rv)
		return rv;
	t = group_table(q);
	list = result_new(sizeof *list);
	list->items = items = result_alloc(list, (t->n + 1) * sizeof *items);
	for (i = 0; i < t->n; i++) {
		const struct group_info *info = t->items[i];

		if (!group_info_is_joined(q, info))
			continue;
		items[list->n].id = info->id;
		describe_group(q, list, &items[list->n++], info, runtime_group_state(q, info->id));
	}
	rv = runtime_leave(q, QUIPU_OK, error);
	if (rv)
		quipu_free(list);
	else
		*groups = list;
	return rv;
}

int quipu_get_group(struct quipu *q, uint64_t id, struct quipu_group **group,
		    struct quipu_error *error)
{
	int rv = runtime_enter(q, RUNTIME_ACCOUNT, error);
	struct quipu_group *g = NULL;
	const struct groupstate *s;

	*group = NULL;
	if (rv)
		return rv;
	s = is_group_id(id) ? runtime_group_state(q, id) : NULL;
	if (s) {
		g = result_new(sizeof *g);
		g->id = id;
		describe_group(q, g, g, group_info_find(q, id), s);
		member_profiles_on_shown(q, id);
	} else {
		rv = runtime_fail(error, QUIPU_ERR_NOT_FOUND, "not-found",
				  "cannot show the group: its details have not been received yet");
	}
	rv = runtime_leave(q, rv, error);
	if (rv)
		quipu_free(g);
	else
		*group = g;
	return rv;
}

/* ---- Submitting a change ----------------------------------------------------------------- */

struct change_op {
	struct runtime_op op;
	uint64_t group;
	bool submitted, applied, leaves;
	char **code;			      /* receives the invitation, if not NULL */
	char title[INVITATION_TITLE_MAX + 1]; /* of the invitation that is being joined */
	bool accepts;			      /* of quipu_answer_invitation() */
	char headers[IF_MATCH_SIZE];	      /* the condition of that answer */
};

static const struct problem {
	const char *name;
	int code;
	const char *text;
} problems[] = {
	{ "not-member", QUIPU_ERR_DENIED, "you are not a member of this group" },
	{ "role", QUIPU_ERR_DENIED, "your role in the group does not allow this" },
	{ "only-admin", QUIPU_ERR_DENIED,
	  "you have become the only admin; promote another member first" },
	{ "no-target", QUIPU_ERR_INVALID, "that account is not a member of the group" },
	{ "member", QUIPU_ERR_INVALID,
	  "that account is already a member of the group, or is waiting for approval" },
	{ "group-full", QUIPU_ERR_INVALID,
	  "the group has reached its limit of members or of requests to join" },
	{ "link", QUIPU_ERR_DENIED, "this invitation is no longer valid; ask for a new one" },
	{ "exists", QUIPU_ERR_EXISTS,
	  "the group has an invitation code, which only the device that created it can show" },
	{ "unknown-recipient", QUIPU_ERR_SERVER,
	  "cannot add a member: the account does not exist or does not allow you to add it" },
	{ "identity-changed", QUIPU_ERR_VERIFY,
	  "cannot add or approve a member: the safety number has changed since you verified it" },
	{ "member-replaced", QUIPU_ERR_VERIFY,
	  "cannot promote the member: its keys in the group are not the expected ones" },
	{ "unproven", QUIPU_ERR_VERIFY,
	  "cannot add, approve or promote a member: the key log does not prove its keys" },
	{ "no-keys", QUIPU_ERR_NOT_FOUND,
	  "cannot approve the member: the account has no keys yet" },
	{ "unavailable", QUIPU_ERR_SERVER,
	  "cannot change the group: a device list is unavailable; try again later" },
	{ "group-contended", QUIPU_ERR_BUSY,
	  "cannot change the group: other members keep changing it; try again later" },
	{ "group-history", QUIPU_ERR_VERIFY,
	  "the server returned a group change that failed verification" },
};

static void on_change_event(struct runtime_op *op, const struct sessions_event *ev)
{
	struct change_op *c = (struct change_op *)op;
	size_t i;

	if (!c->submitted || c->applied || ev->account != c->group)
		return;
	c->applied = ev->type == SESSIONS_EV_GROUP_DONE;
	if (ev->type != SESSIONS_EV_GROUP_REJECTED)
		return;
	for (i = 0; i < sizeof problems / sizeof *problems; i++)
		if (strcmp(problems[i].name, ev->reason) == 0) {
			runtime_op_fail(op, problems[i].code, ev->reason, "%s", problems[i].text);
			return;
		}
	runtime_op_fail(op, QUIPU_ERR_SERVER, ev->reason,
			"cannot change the group: the change was rejected (%s)", ev->reason);
}

static void return_invitation(struct change_op *c, const struct group_info *info)
{
	struct buf text = BUF_INIT;
	struct invitation invite;

	if (sessions_group_invite(c->op.q->sessions, c->group, &invite)) {
		snprintf(invite.title, sizeof invite.title, "%s", info ? info->title : "");
		invitation_format_link(&invite, &text);
		buf_u8(&text, 0);
		*c->code = result_string((const char *)text.data);
	} else {
		runtime_op_fail(&c->op, QUIPU_ERR_DENIED, "link",
				"another device or member has revoked the invitation");
	}
	prim_wipe_buf(&text);
	prim_wipe(&invite, sizeof invite);
}

static void poll_change(struct runtime_op *op)
{
	struct change_op *c = (struct change_op *)op;
	const struct groupstate *s;
	struct group_info *info;

	if (!c->applied || groups_announcing(op->q, c->group))
		return;
	info = group_info_find(op->q, c->group);
	/* The title in an invitation is unverified, and serves until a member supplies one. */
	if (*c->title && info && !*info->title)
		names_set_group_info(op->q, info,
				     &(struct group_details){ .title = bytes_text(c->title) }, 1);
	if (c->code)
		return_invitation(c, info);
	/* The server takes any change by a member as its consent. An account that is a member after
	 * leaving has been added again, and that invitation is open. */
	s = runtime_group_state(op->q, c->group);
	if (c->leaves != (s && groupstate_role(s, op->q->account) &&
			  !sessions_group_denied(op->q->sessions, c->group)))
		timeline_answer_invitation(op->q, c->group, !c->leaves);
	runtime_op_succeed(op);
}

static const struct runtime_op_type change_op_type = { .size = sizeof(struct change_op),
						       .needs = RUNTIME_CONNECT,
						       .on_sessions = on_change_event,
						       .poll = poll_change };

static bool check_group_id(uint64_t group, struct quipu_op *user)
{
	if (!is_group_id(group))
		runtime_op_reject(user, QUIPU_ERR_INVALID, "group", "%016" PRIx64 " is not a group",
				  group);
	return is_group_id(group);
}

/* Returns NULL, having set user->error, if the operation cannot start. */
static struct change_op *start_change(struct quipu *q, uint64_t group, const uint64_t *accounts,
				      size_t n, struct quipu_op *user)
{
	struct change_op *c;
	size_t i;

	if (!check_group_id(group, user))
		return NULL;
	if (n > GROUPCHANGE_TARGETS_MAX) {
		runtime_op_reject(user, QUIPU_ERR_INVALID, "group",
				  "cannot change %zu members at once: the limit is %d", n,
				  GROUPCHANGE_TARGETS_MAX);
		return NULL;
	}
	for (i = 0; i < n; i++)
		if (!accounts[i] || is_group_id(accounts[i])) {
			runtime_op_reject(user, QUIPU_ERR_INVALID, "group",
					  "cannot change the group: %016" PRIx64
					  " is not an account",
					  accounts[i]);
			return NULL;
		}
	c = runtime_op_start(q, &change_op_type, user);
	if (c)
		c->group = group;
	return c;
}

static void submit(struct change_op *c, const struct sessions_group_request *request)
{
	struct err e;
	int rv = sessions_group_change(c->op.q->sessions, c->group, request, &e);

	c->submitted = rv == 0;
	c->leaves = request->action == GROUPCHANGE_LEAVE;
	if (c->submitted && !c->leaves)
		timeline_choose_group(c->op.q, c->group);
	if (rv)
		runtime_op_fail(&c->op, rv == ERR_FULL ? QUIPU_ERR_BUSY : QUIPU_ERR_INVALID,
				"group", "%s", e.msg);
	runtime_wake(c->op.q);
}

/* A change overtakes the unsent messages, so an admission would reveal them to the new member. It
 * fails instead of waiting: others can delay those messages, and the admission could then undo a
 * later removal, or bind a later identity key. */
static void submit_unless_revealing(struct change_op *c,
				    const struct sessions_group_request *request)
{
	if ((request->action == GROUPCHANGE_ADD || request->action == GROUPCHANGE_APPROVE) &&
	    runtime_has_unsent(c->op.q, c->group))
		runtime_op_fail(&c->op, QUIPU_ERR_BUSY, "unsent-messages",
				"cannot add or approve a member: the member would receive your "
				"unsent messages to the group");
	else
		submit(c, request);
}

static int change(struct quipu *q, uint64_t group, const struct sessions_group_request *request,
		  struct quipu_op *user)
{
	struct change_op *c = start_change(q, group, request->accounts, request->n, user);

	if (!c)
		return user->error.code;
	submit_unless_revealing(c, request);
	return QUIPU_OK;
}

/* ---- Group info -------------------------------------------------------------------------- */

/* Validates the arguments, which may be NULL, and normalizes the title into `text`. */
static int check_info(const char *title, const struct quipu_picture *picture,
		      const char *description, struct buf *text, struct quipu_op *user)
{
	size_t len = description ? strlen(description) : 0;
	struct err e;

	if (title && text_normalize_name(text, bytes_text(title), QUIPU_NAME_MAX, &e))
		return runtime_op_reject(user, QUIPU_ERR_INVALID, "name", "invalid group name: %s",
					 e.msg);
	if (picture && picture->size > QUIPU_PICTURE_MAX)
		return runtime_op_reject(
			user, QUIPU_ERR_INVALID, "picture",
			"cannot change the group: the picture is %zu bytes, the limit is %d",
			picture->size, QUIPU_PICTURE_MAX);
	if (len > QUIPU_DESCRIPTION_MAX)
		return runtime_op_reject(
			user, QUIPU_ERR_INVALID, "description",
			"cannot change the group: the description is %zu bytes, the limit is %d",
			len, QUIPU_DESCRIPTION_MAX);
	if (!utf8_valid(description, len))
		return runtime_op_reject(user, QUIPU_ERR_INVALID, "invalid",
					 "cannot change the group: the description is not UTF-8");
	return QUIPU_OK;
}

/* Submits a change that commits to the info in `d` under a new key. */
static void submit_info(struct change_op *c, struct sessions_group_request request,
			struct group_details d)
{
	struct buf ciphertext = BUF_INIT;
	uint8_t key[PRIM_KEY];

	rand_fill(c->op.q->rand, key, sizeof key);
	d.key = bytes_of(key, sizeof key);
	group_details_encrypt(&d, c->group, &ciphertext);
	request.data = buf_bytes(&ciphertext);
	submit(c, &request);
	if (c->submitted)
		groups_save_draft(c->op.q, c->group, &d);
	prim_wipe(key, sizeof key);
	buf_release(&ciphertext);
}

int quipu_group_create(struct quipu *q, const char *title, const struct quipu_picture *picture,
		       const uint64_t *members, size_t n, uint64_t *group, struct quipu_op *user)
{
	struct sessions_group_request request = { .action = GROUPCHANGE_CREATE,
						  .accounts = members,
						  .n = (unsigned)n };
	struct change_op *c = NULL;
	struct buf text = BUF_INIT;

	if (check_info(title ? title : "", picture, NULL, &text, user) == QUIPU_OK)
		c = start_change(q, NEW_GROUP, members, n, user);
	if (c) {
		struct group_details d = { .title = { text.data, text.len } };

		if (picture)
			d.picture = bytes_of(picture->data, picture->size);
		rand_fill(q->rand, request.nonce, sizeof request.nonce);
		*group = c->group = sessions_new_group_id(q->sessions, request.nonce);
		submit_info(c, request, d);
	}
	prim_wipe_buf(&text);
	return c ? QUIPU_OK : user->error.code;
}

int quipu_group_set_info(struct quipu *q, uint64_t group, const char *title,
			 const struct quipu_picture *picture, const char *description,
			 struct quipu_op *user)
{
	struct buf text = BUF_INIT, old_extras = BUF_INIT;
	const struct group_info *info;
	struct group_details d = { 0 };
	const struct groupstate *s;
	struct change_op *c = NULL;

	if (check_info(title, picture, description, &text, user) == QUIPU_OK)
		c = start_change(q, group, NULL, 0, user);
	if (!c) {
		prim_wipe_buf(&text);
		return user->error.code;
	}
	s = sessions_group_state(q->sessions, group);
	info = group_info_find(q, group);
	if (info)
		group_info_get(q, info, &d, &old_extras);
	if (title)
		d.title = buf_bytes(&text);
	if (picture)
		d.picture = bytes_of(picture->data, picture->size);
	if (description)
		d.description = bytes_text(description);
	if (!title && !(info && s && (!s->title_len || group_info_is_current(info, s))))
		runtime_op_fail(&c->op, QUIPU_ERR_BUSY, "group-info",
				"cannot change the group: its name has not been received yet");
	else
		submit_info(c, (struct sessions_group_request){ .action = GROUPCHANGE_TITLE }, d);
	prim_wipe_buf(&text);
	prim_wipe_buf(&old_extras);
	return QUIPU_OK;
}

/* ---- Members and settings ---------------------------------------------------------------- */

static int change_members(struct quipu *q, uint64_t group, enum groupchange_action action,
			  const uint64_t *accounts, size_t n, struct quipu_op *user)
{
	struct change_op *c;

	if (n == 0)
		return runtime_op_reject(user, QUIPU_ERR_INVALID, "group",
					 "cannot change the members: no account is given");
	c = start_change(q, group, accounts, n, user);
	if (!c)
		return user->error.code;
	submit_unless_revealing(c, &(struct sessions_group_request){ .action = action,
								     .accounts = accounts,
								     .n = (unsigned)n });
	return QUIPU_OK;
}

int quipu_group_add(struct quipu *q, uint64_t group, const uint64_t *accounts, size_t n,
		    struct quipu_op *user)
{
	return change_members(q, group, GROUPCHANGE_ADD, accounts, n, user);
}

int quipu_group_remove(struct quipu *q, uint64_t group, const uint64_t *accounts, size_t n,
		       struct quipu_op *user)
{
	return change_members(q, group, GROUPCHANGE_REMOVE, accounts, n, user);
}

int quipu_group_approve(struct quipu *q, uint64_t group, uint64_t account, struct quipu_op *user)
{
	return change_members(q, group, GROUPCHANGE_APPROVE, &account, 1, user);
}

int quipu_group_answer_request(struct quipu *q, uint64_t group, uint64_t account, bool approve,
			       struct quipu_op *user)
{
	const struct sessions_group_request request = { .action = approve ? GROUPCHANGE_APPROVE :
									    GROUPCHANGE_REMOVE,
							.accounts = &account,
							.n = 1,
							.number = GROUPCHANGE_REQUEST };

	return change(q, group, &request, user);
}

int quipu_group_leave(struct quipu *q, uint64_t group, struct quipu_op *user)
{
	const struct sessions_group_request request = { .action = GROUPCHANGE_LEAVE };

	return change(q, group, &request, user);
}

int quipu_group_set_role(struct quipu *q, uint64_t group, uint64_t account, enum quipu_role role,
			 struct quipu_op *user)
{
	const struct sessions_group_request request = { .action = GROUPCHANGE_ROLE,
							.accounts = &account,
							.n = 1,
							.role = (enum group_member_role)role };

	if (role < QUIPU_ROLE_MEMBER || role > QUIPU_ROLE_ADMIN)
		return runtime_op_reject(user, QUIPU_ERR_INVALID, "group",
					 "cannot change the group: %d is not a role", (int)role);
	return change(q, group, &request, user);
}

int quipu_group_set_rule(struct quipu *q, uint64_t group, enum quipu_rule rule, bool admins_only,
			 struct quipu_op *user)
{
	const uint32_t bits = rule;
	const struct sessions_group_request request = { .action = GROUPCHANGE_RULES,
							.number = admins_only ? bits : 0,
							.preserve_rules = GROUPRULES_ALL & ~bits };

	if (!bits || bits > GROUPRULES_ALL)
		return runtime_op_reject(user, QUIPU_ERR_INVALID, "group",
					 "cannot change the group: %" PRIu32 " is not a rule",
					 bits);
	return change(q, group, &request, user);
}

int quipu_group_set_timer(struct quipu *q, uint64_t group, uint32_t seconds, struct quipu_op *user)
{
	const struct sessions_group_request request = { .action = GROUPCHANGE_TIMER,
							.number = seconds };

	return change(q, group, &request, user);
}

/* ---- Invitation codes -------------------------------------------------------------------- */

int quipu_group_invite(struct quipu *q, uint64_t group, bool replace, char **code,
		       struct quipu_op *user)
{
	struct change_op *c = start_change(q, group, NULL, 0, user);
	struct invitation invite = { 0 };

	*code = NULL;
	if (!c)
		return user->error.code;
	c->code = code;
	rand_fill(q->rand, invite.seed, sizeof invite.seed);
	submit(c, &(struct sessions_group_request){ .action = GROUPCHANGE_INVITE,
						    .invite = &invite,
						    .only_if_absent = !replace });
	prim_wipe(&invite, sizeof invite);
	return QUIPU_OK;
}

int quipu_group_revoke_invite(struct quipu *q, uint64_t group, struct quipu_op *user)
{
	const struct sessions_group_request request = { .action = GROUPCHANGE_INVITE };

	return change(q, group, &request, user);
}

int quipu_group_join(struct quipu *q, const char *code, uint64_t *group, struct quipu_op *user)
{
	struct change_op *c = NULL;
	struct invitation invite;
	int rv = invitation_parse_link(&invite, code, strlen(code));

	if (rv == ERR_VERSION)
		runtime_op_reject(user, QUIPU_ERR_VERSION, "invitation",
				  "cannot join: the invitation requires a newer version of quipu");
	else if (rv)
		runtime_op_reject(user, QUIPU_ERR_INVALID, "invitation",
				  "cannot join: invalid invitation");
	else
		c = start_change(q, invite.group, NULL, 0, user);
	if (c) {
		*group = invite.group;
		memcpy(c->title, invite.title, sizeof c->title);
		submit(c, &(struct sessions_group_request){ .action = GROUPCHANGE_JOIN,
							    .invite = &invite });
	}
	prim_wipe(&invite, sizeof invite);
	return c ? QUIPU_OK : user->error.code;
}

/* ---- Groups that non-contacts added this account to -------------------------------------- */

struct list_op {
	struct runtime_op op;
	struct quipu_invitations **list;
};

static bool get_id(const json_t *object, const char *field, uint64_t *id)
{
	const char *text = json_string_value(json_object_get(object, field));

	return text && runtime_parse_id(text, id);
}

static void on_invitations(struct runtime_op *op, const struct runtime_response *r)
{
	const json_t *array = json_object_get(r->json, "invitations"), *item;
	struct quipu_invitations *list;
	struct quipu_invitation *items;
	size_t i;

	if (!r->ok) {
		runtime_op_fail_response(op, r, "cannot list invitations");
		return;
	}
	list = result_new(sizeof *list);
	list->items = items = result_alloc(list, INVITATIONS_MAX * sizeof *items);
	json_array_foreach(array, i, item)
		if (list->n < INVITATIONS_MAX && get_id(item, "group", &items[list->n].group) &&
		    get_id(item, "inviter", &items[list->n].inviter))
			list->n++;
	*((struct list_op *)op)->list = list;
	runtime_op_succeed(op);
}

int quipu_get_invitations(struct quipu *q, struct quipu_invitations **list, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct list_op),
						     .needs = RUNTIME_ACTIVE };
	struct list_op *l = runtime_op_start(q, &type, user);

	*list = NULL;
	if (!l)
		return user->error.code;
	l->list = list;
	runtime_op_request(&l->op,
			   &(struct runtime_request){ .method = "GET", .path = "/v1/invitations" },
			   on_invitations);
	return QUIPU_OK;
}

static void request_invitation(struct change_op *c, const char *method,
			       void (*done)(struct runtime_op *, const struct runtime_response *))
{
	char path[40];
	const struct runtime_request request = { .method = method,
						 .path = path,
						 .headers = *c->headers ? c->headers : NULL };

	snprintf(path, sizeof path, "/v1/invitations/%016" PRIx64, c->group);
	runtime_op_request(&c->op, &request, done);
}

static void fail_answer(struct runtime_op *op, const struct runtime_response *r)
{
	const char *what = ((struct change_op *)op)->accepts ? "cannot accept the invitation" :
							       "cannot decline the invitation";

	if (r->status == 412)
		runtime_op_fail(op, QUIPU_ERR_SERVER, "invitation-changed",
				"%s: a new invitation to the group has just arrived; answer again",
				what);
	else
		runtime_op_fail_response(op, r, what);
}

static void on_accepted(struct runtime_op *op, const struct runtime_response *r)
{
	if (!r->ok) {
		fail_answer(op, r);
		return;
	}
	timeline_on_group_accepted(op->q, ((struct change_op *)op)->group,
				   (uint64_t)json_integer_value(json_object_get(r->json, "n")));
	runtime_op_succeed(op);
}

/* An invitation that is gone counts as declined, so that a decline can be repeated. */
static void on_declined(struct runtime_op *op, const struct runtime_response *r)
{
	struct change_op *c = (struct change_op *)op;

	if (!r->ok && r->status != 404) {
		fail_answer(op, r);
		return;
	}
	timeline_answer_invitation(op->q, c->group, false);
	submit(c,
	       &(struct sessions_group_request){ .action = GROUPCHANGE_LEAVE, .declines = true });
}

/* The condition keeps a late copy of the answer from answering the group's next invitation. */
static void on_invitation(struct runtime_op *op, const struct runtime_response *r)
{
	struct change_op *c = (struct change_op *)op;

	if (!r->ok && r->status != 404) {
		fail_answer(op, r);
		return;
	}
	if_match_headers(c->headers, r);
	request_invitation(c, c->accepts ? "PUT" : "DELETE",
			   c->accepts ? on_accepted : on_declined);
}

int quipu_answer_invitation(struct quipu *q, uint64_t group, bool accept, struct quipu_op *user)
{
	static const struct runtime_op_type accept_type = {
		.size = sizeof(struct change_op), .needs = RUNTIME_ACTIVE | RUNTIME_DEVICE
	};
	struct change_op *c = NULL;

	if (check_group_id(group, user))
		c = runtime_op_start(q, accept ? &accept_type : &change_op_type, user);
	if (!c)
		return user->error.code;
	c->group = group;
	c->accepts = accept;
	request_invitation(c, "GET", on_invitation);
	return QUIPU_OK;
}
