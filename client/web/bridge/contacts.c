/* The web app's libquipu methods for contacts, safety numbers and groups. */
#include "client/e2ee/group/invitation.h"
#include "client/web/bridge/method.h"

#include <string.h>

/* ---- Results ----------------------------------------------------------------------------- */

static json_t *peer_result(struct bridge_call *c)
{
	return json_peer(c->q, param_id(c, "id"), true);
}

static json_t *contacts_result(struct bridge_call *c)
{
	const struct quipu_contacts *contacts = c->out;

	return JSON_ARRAY_OF(contacts->n, json_peer(c->q, contacts->items[i].account, false));
}

static json_t *find_result(struct bridge_call *c)
{
	const uint64_t *accounts = c->out;

	return JSON_ARRAY_OF(c->value, accounts[i] ? json_id(accounts[i]) : json_null());
}

static json_t *invite_result(struct bridge_call *c)
{
	const struct invitation *invite = c->out;

	return json_pack("{s:o, s:o}", "group", json_id(invite->group), "title",
			 json_from_string(invite->title));
}

/* ---- Methods ----------------------------------------------------------------------------- */

static int get_contacts(struct bridge_call *c)
{
	return quipu_get_contacts(c->q, (struct quipu_contacts **)&c->out, &c->error);
}

static int refresh_contacts(struct bridge_call *c)
{
	return quipu_refresh_contacts(c->q, bridge_op(c));
}

/* The server does not announce the blocks that other devices make, so the list is fetched whenever
 * the user may be about to look at it. A failure leaves the old copy. */
void bridge_refresh_blocks(struct quipu *q)
{
	static struct quipu_op op = { .finished = true };

	if (op.finished && quipu_state(q, NULL) == QUIPU_STATE_ONLINE)
		quipu_refresh_contacts(q, &op);
}

static int refresh_profile(struct bridge_call *c)
{
	return quipu_refresh_profile(c->q, param_id(c, "account"), bridge_op(c));
}

static int set_contact(struct bridge_call *c)
{
	return quipu_set_contact(c->q, param_id(c, "account"), param_string(c, "name"), &c->error);
}

static int block(struct bridge_call *c)
{
	return quipu_block(c->q, param_id(c, "account"), param_bool(c, "blocked"), bridge_op(c));
}

static int complete_number(struct bridge_call *c)
{
	c->out = result_new(QUIPU_NUMBER_SIZE);
	return quipu_complete_number(c->q, param_string(c, "number"), c->out, &c->error);
}

static int find_numbers(struct bridge_call *c)
{
	size_t n;
	const char *const *numbers = param_strings(c, "numbers", &n);

	c->value = n;
	c->out = result_new(n * sizeof(uint64_t));
	return quipu_find(c->q, numbers, n, c->out, bridge_op(c));
}

static int refresh_keys(struct bridge_call *c)
{
	return quipu_refresh_keys(c->q, param_id(c, "account"), bridge_op(c));
}

static int get_safety_number(struct bridge_call *c)
{
	c->out = result_new(sizeof(struct quipu_safety_number));
	return quipu_get_safety_number(c->q, param_id(c, "account"), c->out, &c->error);
}

static int reset_key_log(struct bridge_call *c)
{
	return quipu_reset_key_log(c->q, &c->error);
}

static int verify(struct bridge_call *c)
{
	return quipu_verify(c->q, param_id(c, "account"), param_string(c, "code"), &c->error);
}

static int get_group(struct bridge_call *c)
{
	return quipu_get_group(c->q, param_id(c, "group"), (struct quipu_group **)&c->out,
			       &c->error);
}

static int group_create(struct bridge_call *c)
{
	size_t n;
	const uint64_t *members = param_ids(c, "members", &n);

	return quipu_group_create(c->q, param_string(c, "title"), param_bytes(c, "picture"),
				  members, n, &c->value, bridge_op(c));
}

static int group_add(struct bridge_call *c)
{
	size_t n;
	const uint64_t *accounts = param_ids(c, "accounts", &n);

	return quipu_group_add(c->q, param_id(c, "group"), accounts, n, bridge_op(c));
}

static int group_remove(struct bridge_call *c)
{
	size_t n;
	const uint64_t *accounts = param_ids(c, "accounts", &n);

	return quipu_group_remove(c->q, param_id(c, "group"), accounts, n, bridge_op(c));
}

static int group_leave(struct bridge_call *c)
{
	return quipu_group_leave(c->q, param_id(c, "group"), bridge_op(c));
}

static int group_set_role(struct bridge_call *c)
{
	return quipu_group_set_role(c->q, param_id(c, "group"), param_id(c, "account"),
				    (enum quipu_role)param_enum(c, "role", "role"), bridge_op(c));
}

static int group_set_rule(struct bridge_call *c)
{
	return quipu_group_set_rule(c->q, param_id(c, "group"),
				    (enum quipu_rule)param_enum(c, "rule", "rule"),
				    param_bool(c, "adminsOnly"), bridge_op(c));
}

static int group_set_timer(struct bridge_call *c)
{
	return quipu_group_set_timer(c->q, param_id(c, "group"), param_u32(c, "seconds"),
				     bridge_op(c));
}

static int group_set_info(struct bridge_call *c)
{
	return quipu_group_set_info(c->q, param_id(c, "group"), param_string(c, "title"),
				    param_bytes(c, "picture"), param_string(c, "description"),
				    bridge_op(c));
}

static int group_approve(struct bridge_call *c)
{
	return quipu_group_approve(c->q, param_id(c, "group"), param_id(c, "account"),
				   bridge_op(c));
}

static int group_answer_request(struct bridge_call *c)
{
	return quipu_group_answer_request(c->q, param_id(c, "group"), param_id(c, "account"),
					  param_bool(c, "approve"), bridge_op(c));
}

static int group_invite(struct bridge_call *c)
{
	return quipu_group_invite(c->q, param_id(c, "group"), param_bool(c, "replace"),
				  (char **)&c->out, bridge_op(c));
}

static int group_revoke_invite(struct bridge_call *c)
{
	return quipu_group_revoke_invite(c->q, param_id(c, "group"), bridge_op(c));
}

static int group_parse_invite(struct bridge_call *c)
{
	const char *code = param_string(c, "code");
	int rv;

	c->out = result_new(sizeof(struct invitation));
	rv = invitation_parse_link(c->out, code, strlen(code));
	if (rv == ERR_VERSION)
		return runtime_fail(&c->error, QUIPU_ERR_VERSION, "version",
				    "cannot read the invitation: it requires a newer version");
	if (rv)
		return runtime_fail(&c->error, QUIPU_ERR_INVALID, "invitation",
				    "cannot read the invitation: invalid format");
	return QUIPU_OK;
}

static int group_join(struct bridge_call *c)
{
	return quipu_group_join(c->q, param_string(c, "code"), &c->value, bridge_op(c));
}

static int answer_invitation(struct bridge_call *c)
{
	return quipu_answer_invitation(c->q, param_id(c, "group"), param_bool(c, "accept"),
				       bridge_op(c));
}

static const struct bridge_method methods[] = {
	{ "getPeer", "id:id", NULL, peer_result },
	{ "getContacts", "", get_contacts, contacts_result },
	{ "refreshContacts", "", refresh_contacts, NULL },
	{ "refreshProfile", "account:id", refresh_profile, NULL },
	{ "setContact", "account:id name?string", set_contact, NULL },
	{ "block", "account:id blocked:bool", block, NULL },
	{ "completeNumber", "number:string", complete_number, bridge_out_string },
	{ "find", "numbers:strings", find_numbers, find_result },
	{ "refreshKeys", "account:id", refresh_keys, NULL },
	{ "getSafetyNumber", "account:id", get_safety_number, bridge_out_safety_number },
	{ "verify", "account:id code?string", verify, NULL },
	{ "resetKeyLog", "", reset_key_log, NULL },
	{ "getGroup", "group:id", get_group, bridge_out_group },
	{ "groupCreate", "title:string picture?bytes members:ids", group_create, bridge_value_id },
	{ "groupAdd", "group:id accounts:ids", group_add, NULL },
	{ "groupRemove", "group:id accounts:ids", group_remove, NULL },
	{ "groupLeave", "group:id", group_leave, NULL },
	{ "groupSetRole", "group:id account:id role:role", group_set_role, NULL },
	{ "groupSetRule", "group:id rule:rule adminsOnly:bool", group_set_rule, NULL },
	{ "groupSetTimer", "group:id seconds:u32", group_set_timer, NULL },
	{ "groupSetInfo", "group:id title?string picture?bytes description?string", group_set_info,
	  NULL },
	{ "groupApprove", "group:id account:id", group_approve, NULL },
	{ "groupAnswerRequest", "group:id account:id approve:bool", group_answer_request, NULL },
	{ "groupInvite", "group:id replace:bool", group_invite, bridge_out_string },
	{ "groupRevokeInvite", "group:id", group_revoke_invite, NULL },
	/* The title is claimed by the author of the code. Only groupJoin() checks that it works. */
	{ "groupParseInvite", "code:string", group_parse_invite, invite_result },
	{ "groupJoin", "code:string", group_join, bridge_value_id },
	{ "answerInvitation", "group:id accept:bool", answer_invitation, NULL },
	{ 0 },
};

const struct bridge_module bridge_contacts = { .methods = methods };
