/* The entry points of the terminal client's commands. `argv` holds the arguments after the
 * command's name, and ends with NULL. The parser has checked their number against the table in
 * tools/quipu/main.c. Each function returns an APP_* exit status. */
#ifndef QUIPU_TOOLS_QUIPU_COMMANDS_COMMANDS_H
#define QUIPU_TOOLS_QUIPU_COMMANDS_COMMANDS_H

#include "tools/quipu/app/app.h"

typedef int command_fn(struct app *a, char **argv);

command_fn cmd_chat;
command_fn cmd_send, cmd_flush, cmd_outbox, cmd_cancel;
command_fn cmd_reply, cmd_react, cmd_edit, cmd_delete, cmd_forward, cmd_prove;
command_fn cmd_stars, cmd_stars_add, cmd_stars_remove, cmd_pins, cmd_pins_add, cmd_pins_remove;
command_fn cmd_poll_create, cmd_poll_vote, cmd_poll_close, cmd_location, cmd_card, cmd_open;
command_fn cmd_chats, cmd_chats_delete, cmd_read, cmd_unread, cmd_mute, cmd_pin, cmd_archive,
	cmd_label, cmd_timer;
command_fn cmd_history, cmd_calls, cmd_search, cmd_follow, cmd_ack, cmd_get, cmd_chats_export;
command_fn cmd_storage, cmd_storage_remove;
command_fn cmd_group_create, cmd_group_list, cmd_group_members, cmd_group_add, cmd_group_remove,
	cmd_group_leave, cmd_group_rename, cmd_group_timer, cmd_group_promote, cmd_group_demote,
	cmd_group_rules, cmd_group_invite, cmd_group_join, cmd_group_invitations, cmd_group_accept,
	cmd_group_decline, cmd_group_approve, cmd_group_describe, cmd_group_deny;
command_fn cmd_contacts, cmd_contacts_add, cmd_contacts_remove, cmd_find, cmd_accept, cmd_block,
	cmd_unblock;
command_fn cmd_profile, cmd_profile_name, cmd_profile_picture, cmd_group_picture;
command_fn cmd_register, cmd_login, cmd_whoami, cmd_server, cmd_token, cmd_lock, cmd_settings,
	cmd_change_number, cmd_delete_account, cmd_backup, cmd_export, cmd_import;
command_fn cmd_link, cmd_link_history, cmd_devices, cmd_devices_add, cmd_devices_rename,
	cmd_devices_remove, cmd_devices_primary;
command_fn cmd_safety, cmd_monitor, cmd_monitor_reset;

/* ---- Shared by several commands ---- */

/* Opens the device for `command`, which is "register" or "link". The directory must be new, or
 * hold a stopped device, whose name and gateways are then the defaults. */
int account_prepare(struct app *a, const char *command, bool needs_name);

/* Calls quipu_describe_device(). NULL stands for the host name. */
void devices_describe(struct app *a, const char *name);

/* Calls quipu_set_contact(), except that an empty name keeps an existing one. Displays a notice if
 * another contact has the same name. */
int contacts_set_name(struct app *a, uint64_t account, const char *name);

/* Displays whether an account is accepted or blocked, after a change. */
void contacts_show_status(struct app *a, uint64_t account, bool blocked);

/* Opens the device and resolves the name of a group. */
int group_open(struct app *a, const char *name, uint64_t *group);

/* Waits for the outcome of a message that has just been queued. With `with_files`, it also waits
 * for files that must be uploaded again, unless another process holds the connection. */
int await_outcome(struct app *a, uint64_t conversation, uint64_t id, bool with_files);

struct messages;
/* Returns the next older waiting message that can be cancelled on its own, or NULL. */
const struct quipu_message *outbox_next_waiting(struct app *a, struct messages *it);
/* Cancels the last waiting message whose `mid` starts with `prefix`, which may be NULL, or all of
 * them with --all. Reports the outcomes. */
int outbox_cancel(struct app *a, uint64_t conversation, const char *prefix);

/* Returns true for a poll, unless it could not be sent. */
bool is_unrejected_poll(const struct quipu_message *m);
/* Sets the bits of the options whose numbers, from 1, are in `text`, separated by spaces. Returns
 * false if it has anything else. */
bool poll_add_choices(uint32_t *choices, const char *text);

/* Prints the disappearing-message timer of a conversation. */
int conversation_show_timer(struct app *a, uint64_t conversation);

/* backup.c: the steps of `quipu register` for a number that has a backup. The first sets *restores
 * unless the user declines. */
int backup_ask_key(struct app *a, bool *restores);
int backup_await_restore(struct app *a);

#endif
