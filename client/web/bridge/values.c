/* Builds the JSON that the web app needs beyond client/api/json.h: the device's status, the
 * description of a contact or group, and results that are a single string or ID. */
#include "client/contacts/contact_list.h"
#include "client/contacts/group_info.h"
#include "client/contacts/names.h"
#include "client/runtime/runtime.h"
#include "client/web/bridge/method.h"

json_t *bridge_out_string(struct bridge_call *c)
{
	return json_from_string(c->out);
}

json_t *bridge_value_id(struct bridge_call *c)
{
	return json_id(c->value);
}

/* A browser profile has one process, so standby lasts only until that has loaded the device. */
json_t *json_status(struct quipu *q)
{
	struct quipu_error reason;
	enum quipu_state state = quipu_state(q, &reason);
	const struct quipu_account *account = quipu_account(q);

	if (state == QUIPU_STATE_STANDBY)
		state = QUIPU_STATE_CONNECTING;
	return json_pack("{s:s, s:o, s:o, s:o}", "state", quipu_state_name(state), "reason",
			 reason.code ? json_from_problem(&reason) : json_null(), "account",
			 account->id ? json_id(account->id) : json_null(), "device",
			 json_from_number(account->device));
}

json_t *json_peer(struct quipu *q, uint64_t id, bool with_picture)
{
	struct quipu_profile *profile = NULL, shown = { 0 };
	struct quipu_group *group = NULL;
	struct bytes name = q->account ? names_get_chosen(q, id) : bytes_text("");
	json_t *peer, *contact_name = json_from_text((const char *)name.data, name.len);
	char number[QUIPU_NUMBER_SIZE];

	if (quipu_is_group(id) && quipu_get_group(q, id, &group, NULL) == QUIPU_OK)
		shown = (struct quipu_profile){ group->title, *group->picture };
	else if (!quipu_is_group(id) && quipu_get_profile(q, id, &profile, NULL) == QUIPU_OK)
		shown = *profile;
	else if (quipu_is_group(id) && groups_is_denied(q, id)) /* only an import has its info */
		shown.name = group_info_find(q, id)->title;
	quipu_get_number(q, id, number);
	peer = json_pack("{s:o, s:b, s:b, s:s, s:o, s:o, s:b, s:b}", "id", json_id(id), "isGroup",
			 quipu_is_group(id), "isContact", q->account && contacts_is_saved(q, id),
			 "number", number, "contactName", contact_name, "profileName",
			 json_from_string(shown.name), "blocked", contacts_is_blocked(q, id),
			 "left",
			 group ? !group->role && !group->waiting :
				 quipu_is_group(id) && groups_is_denied(q, id));
	if (with_picture)
		json_object_set_new(peer, "picture", json_from_picture(&shown.picture));
	quipu_free(profile);
	quipu_free(group);
	return peer;
}
