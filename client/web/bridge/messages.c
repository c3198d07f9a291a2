/* The web app's libquipu methods for messages, conversations and presence. */
#include "client/web/bridge/method.h"

#include <stdlib.h>

static uint64_t param_cursor(struct bridge_call *c, const char *name)
{
	return param_string(c, name) ? strtoull(param_string(c, name), NULL, 10) : 0;
}

/* ---- Results ----------------------------------------------------------------------------- */

static json_t *sent_result(struct bridge_call *c)
{
	return json_from_number(((const struct quipu_sent *)c->out)->id);
}

static json_t *pending_count_result(struct bridge_call *c)
{
	return json_from_number(quipu_pending_count(c->q));
}

static json_t *json_conversation(struct quipu *q, const struct quipu_conversation *c)
{
	json_t *o = json_from_conversation(c);

	json_object_update_new(o, json_peer(q, c->id, false));
	return o;
}

static json_t *conversations_result(struct bridge_call *c)
{
	const struct quipu_conversations *list = c->out;

	return JSON_ARRAY_OF(list->n, json_conversation(c->q, &list->items[i]));
}

static json_t *conversation_result(struct bridge_call *c)
{
	return json_conversation(c->q, c->out);
}

/* ---- Methods ----------------------------------------------------------------------------- */

static int send_text(struct bridge_call *c)
{
	c->out = result_new(sizeof(struct quipu_sent));
	return quipu_send(c->q, param_id(c, "conversation"), param_draft(c), c->out, &c->error);
}

static int send_poll(struct bridge_call *c)
{
	size_t n;
	const char *const *options = param_strings(c, "options", &n);

	return quipu_send_poll(c->q, param_id(c, "conversation"), param_draft(c), options, n,
			       param_bool(c, "multiple"), NULL, &c->error);
}

static int vote(struct bridge_call *c)
{
	return quipu_vote(c->q, param_uint(c, "message"), param_u32(c, "choices"), NULL, &c->error);
}

static int close_poll(struct bridge_call *c)
{
	return quipu_close_poll(c->q, param_uint(c, "message"), NULL, &c->error);
}

static int send_location(struct bridge_call *c)
{
	const struct quipu_location location = {
		.latitude = json_number_value(json_object_get(c->params, "latitude")),
		.longitude = json_number_value(json_object_get(c->params, "longitude")),
		.accuracy_m = param_u32(c, "accuracyM"),
	};

	return quipu_send_location(c->q, param_id(c, "conversation"), param_draft(c), &location,
				   NULL, &c->error);
}

static int send_card(struct bridge_call *c)
{
	return quipu_send_card(c->q, param_id(c, "conversation"), param_draft(c),
			       param_string(c, "number"), NULL, &c->error);
}

static int forward(struct bridge_call *c)
{
	c->out = result_new(sizeof(struct quipu_sent));
	return quipu_forward(c->q, param_uint(c, "message"), param_id(c, "conversation"), c->out,
			     &c->error);
}

static int edit(struct bridge_call *c)
{
	return quipu_edit(c->q, param_uint(c, "message"), param_draft(c), NULL, &c->error);
}

static int get_edit_draft(struct bridge_call *c)
{
	return quipu_get_edit_draft(c->q, param_uint(c, "message"), (struct quipu_draft **)&c->out,
				    &c->error);
}

static int react(struct bridge_call *c)
{
	return quipu_react(c->q, param_uint(c, "message"), param_string(c, "emoji"), NULL,
			   &c->error);
}

static int star(struct bridge_call *c)
{
	return quipu_star_message(c->q, param_uint(c, "message"), param_bool(c, "on"), &c->error);
}

static int pin(struct bridge_call *c)
{
	return quipu_pin_message(c->q, param_uint(c, "message"), param_bool(c, "on"), NULL,
				 &c->error);
}

static int delete_for_everyone(struct bridge_call *c)
{
	return quipu_delete(c->q, param_uint(c, "message"), NULL, &c->error);
}

static int delete_locally(struct bridge_call *c)
{
	return quipu_delete_locally(c->q, param_uint(c, "message"), &c->error);
}

static int clear_conversation(struct bridge_call *c)
{
	return quipu_clear_conversation(c->q, param_id(c, "conversation"), &c->error);
}

static int delete_conversation(struct bridge_call *c)
{
	return quipu_delete_conversation(c->q, param_id(c, "conversation"), &c->error);
}

static int get_messages(struct bridge_call *c)
{
	const struct quipu_query query = {
		.conversation = param_id(c, "conversation"),
		.before = param_cursor(c, "before"),
		.after = param_cursor(c, "after"),
		.around = param_uint(c, "around"),
		.search = param_string(c, "search"),
		.limit = param_u32(c, "limit"),
		.text_budget = param_u32(c, "textBudget"),
		.since_ms = param_uint(c, "sinceMs"),
		.flags = (param_bool(c, "attachmentsOnly") ? QUIPU_QUERY_ATTACHMENTS : 0) |
			 (param_bool(c, "callsOnly") ? QUIPU_QUERY_CALLS : 0) |
			 (param_bool(c, "starredOnly") ? QUIPU_QUERY_STARRED : 0) |
			 (param_bool(c, "pinnedOnly") ? QUIPU_QUERY_PINNED : 0) |
			 (param_bool(c, "lastingOnly") ? QUIPU_QUERY_LASTING : 0),
	};

	return quipu_get_messages(c->q, &query, (struct quipu_page **)&c->out, &c->error);
}

static int update_search_index(struct bridge_call *c)
{
	return quipu_update_search_index(c->q, &c->error);
}

static int get_message(struct bridge_call *c)
{
	return quipu_get_message(c->q, param_uint(c, "message"), (struct quipu_message **)&c->out,
				 &c->error);
}

static int get_conversations(struct bridge_call *c)
{
	return quipu_get_conversations(c->q, (struct quipu_conversations **)&c->out, &c->error);
}

static int get_conversation(struct bridge_call *c)
{
	return quipu_get_conversation(c->q, param_id(c, "conversation"),
				      (struct quipu_conversation **)&c->out, &c->error);
}

static int mark_read(struct bridge_call *c)
{
	size_t n;
	const uint64_t *seen = param_uints(c, "seen", &n);

	return quipu_mark_read(c->q, param_id(c, "conversation"), seen, n, true, &c->error);
}

static int mark_played(struct bridge_call *c)
{
	return quipu_mark_played(c->q, param_uint(c, "message"), true, &c->error);
}

static int set_muted(struct bridge_call *c)
{
	uint64_t until_ms = param_uint(c, "untilMs");

	return quipu_set_muted(c->q, param_id(c, "conversation"),
			       until_ms == SAFE_INTEGER_MAX ? QUIPU_FOREVER : until_ms, &c->error);
}

static int set_pinned(struct bridge_call *c)
{
	return quipu_set_pinned(c->q, param_id(c, "conversation"), param_bool(c, "on"), &c->error);
}

static int set_unread(struct bridge_call *c)
{
	return quipu_set_unread(c->q, param_id(c, "conversation"), param_bool(c, "on"), &c->error);
}

static int set_archived(struct bridge_call *c)
{
	return quipu_set_archived(c->q, param_id(c, "conversation"), param_bool(c, "on"),
				  &c->error);
}

static int set_timer(struct bridge_call *c)
{
	return quipu_set_timer(c->q, param_id(c, "account"), param_u32(c, "seconds"), NULL,
			       &c->error);
}

static int watch_presence(struct bridge_call *c)
{
	size_t n;
	const uint64_t *accounts = param_ids(c, "accounts", &n);

	quipu_watch_presence(c->q, accounts, n);
	return QUIPU_OK;
}

static int set_foreground(struct bridge_call *c)
{
	quipu_set_foreground(c->q, param_bool(c, "foreground"));
	if (param_bool(c, "foreground"))
		bridge_refresh_blocks(c->q);
	return QUIPU_OK;
}

static int typing(struct bridge_call *c)
{
	quipu_typing(c->q, param_id(c, "conversation"));
	return QUIPU_OK;
}

static const struct bridge_method methods[] = {
	/* Returns the ID of the message, once it is durably queued. */
	{ "send", "conversation:id " DRAFT_PARAMS, send_text, sent_result },
	{ "sendPoll", "conversation:id options:strings multiple?bool " DRAFT_PARAMS, send_poll,
	  NULL },
	{ "vote", "message:uint choices:u32", vote, NULL },
	{ "closePoll", "message:uint", close_poll, NULL },
	{ "sendLocation",
	  "conversation:id latitude:number longitude:number accuracyM?u32 " DRAFT_PARAMS,
	  send_location, NULL },
	{ "sendCard", "conversation:id number:string " DRAFT_PARAMS, send_card, NULL },
	{ "forward", "message:uint conversation:id", forward, sent_result },
	{ "edit", "message:uint " DRAFT_PARAMS, edit, NULL },
	{ "getEditDraft", "message:uint", get_edit_draft, bridge_out_edit_draft },
	{ "react", "message:uint emoji:string", react, NULL },
	{ "starMessage", "message:uint on:bool", star, NULL },
	{ "pinMessage", "message:uint on:bool", pin, NULL },
	/* This and the next cancel a message that is still pending. */
	{ "deleteForEveryone", "message:uint", delete_for_everyone, NULL },
	{ "deleteLocally", "message:uint", delete_locally, NULL },
	/* Deletes the messages of a conversation from this device, except for queued ones. */
	{ "clearConversation", "conversation:id", clear_conversation, NULL },
	{ "deleteConversation", "conversation:id", delete_conversation, NULL },
	{ "pendingCount", "", NULL, pending_count_result },
	{ "getMessages",
	  "conversation?id before?string after?string around?uint search?string "
	  "attachmentsOnly?bool callsOnly?bool starredOnly?bool pinnedOnly?bool sinceMs?uint "
	  "lastingOnly?bool limit?u32 textBudget?u32",
	  get_messages, bridge_out_page },
	{ "updateSearchIndex", "", update_search_index, NULL },
	{ "getMessage", "message:uint", get_message, bridge_out_message },
	{ "getConversations", "", get_conversations, conversations_result },
	/* Returns an empty conversation if there is none with this ID yet. */
	{ "getConversation", "conversation:id", get_conversation, conversation_result },
	/* See quipu_mark_read(). Sends read receipts if the privacy settings allow it. */
	{ "markRead", "conversation:id seen?uints", mark_read, NULL },
	{ "setUnread", "conversation:id on:bool", set_unread, NULL },
	{ "markPlayed", "message:uint", mark_played, NULL },
	{ "setMuted", "conversation:id untilMs:uint", set_muted, NULL },
	{ "setPinned", "conversation:id on:bool", set_pinned, NULL },
	{ "setArchived", "conversation:id on:bool", set_archived, NULL },
	{ "setTimer", "account:id seconds:u32", set_timer, NULL },
	{ "watchPresence", "accounts:ids", watch_presence, NULL },
	{ "setForeground", "foreground:bool", set_foreground, NULL },
	{ "typing", "conversation:id", typing, NULL },
	{ 0 },
};

const struct bridge_module bridge_messages = { .methods = methods };
