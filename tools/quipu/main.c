/* quipu: the terminal client, for interactive use and for scripts. This file defines the command
 * line. The commands are implemented in tools/quipu/commands/. */
#include "base/alloc.h"
#include "base/os/process.h"
#include "tools/lib/duration.h"
#include "tools/quipu/app/input.h"
#include "tools/quipu/commands/commands.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#define TTL_MAX_S (30 * 86400) /* the server's maximum retention time */
#define THREADS_NEEDED 5       /* libuv's pool, and one DNS lookup */

static int parse_timeout(void *settings, const char *value, struct err *e)
{
	struct options *o = settings;
	char *end;

	o->timeout_s = strtod(value, &end);
	if (*value && !*end && o->timeout_s >= 0 && o->timeout_s < 1e9)
		return 0;
	return err_set(e, ERR_INVALID, "expected a number of seconds");
}

static int parse_ttl(void *settings, const char *value, struct err *e)
{
	struct options *o = settings;
	uint64_t seconds;

	if (!duration_parse(value, &seconds) || seconds > TTL_MAX_S)
		return err_set(e, ERR_INVALID,
			       "expected a duration such as 30s, 5m, 8h or 1d, at most 30d");
	o->ttl_s = (uint32_t)seconds;
	return 0;
}

static int parse_from(void *settings, const char *value, struct err *e)
{
	struct options *o = settings;

	o->has_from = true;
	return cli_parse_number(value, 0, UINT64_MAX, &o->from, e);
}

static int parse_since(void *settings, const char *value, struct err *e)
{
	struct options *o = settings;
	struct tm day = { .tm_isdst = -1 };
	const char *end = strptime(value, "%Y-%m-%d", &day);
	time_t start = end && !*end ? mktime(&day) : 0;

	if (start <= 0)
		return err_set(e, ERR_INVALID, "expected a date such as 2030-01-31");
	o->since_ms = (uint64_t)start * 1000;
	return 0;
}

static int add_file(void *settings, const char *value, struct err *e)
{
	struct options *o = settings;

	if (o->n_files == OPTIONS_FILES_MAX)
		return err_set(e, ERR_INVALID, "at most %d files are allowed", OPTIONS_FILES_MAX);
	o->file[o->n_files++] = value;
	return 0;
}

static int add_gateway(void *settings, const char *value, struct err *e)
{
	struct options *o = settings;

	if (o->n_gateways == QUIPU_GATEWAYS_MAX)
		return err_set(e, ERR_INVALID, "at most %d gateways are allowed",
			       QUIPU_GATEWAYS_MAX);
	o->gateway[o->n_gateways++] = value;
	return 0;
}

#define RUN(fn) CLI_HANDLER(command_fn *, fn)
#define FLAG(field) CLI_FLAG(struct options, field)
#define STRING(field) CLI_STRING(struct options, field)
#define NUMBER(field) CLI_NUMBER(struct options, field, 0, UINT64_MAX)

static const struct cli_option options[] = {
	{ "home", 'H', "DIR",
	  "Directory of the profile, keys and messages. Default: $QUIPU_HOME, or ~/.quipu.",
	  STRING(home), .global = true },
	{ "json", 'j', NULL, "Print one JSON object per line.", FLAG(json), .global = true },
	{ "quiet", 'q', NULL, "Do not print notices.", FLAG(quiet), .global = true },
	{ "timeout", 'T', "SECONDS",
	  "Exit with status 3 after this long. Unsent messages stay in the outbox.",
	  CLI_CUSTOM(parse_timeout), .global = true },

	{ "file", 'F', "PATH", "Attach a file. May be repeated.", CLI_CUSTOM(add_file) },
	{ "original", 0, NULL, "Send images and videos unchanged, including any location metadata.",
	  FLAG(original) },
	{ "once", 0, NULL, "Let each recipient open the photo, video or audio file only once.",
	  FLAG(once) },
	{ "multiple", 0, NULL, "Let each voter choose several options.", FLAG(multiple) },
	{ "local", 0, NULL, "Delete the message from this device only.", FLAG(local) },
	{ "multiline", 0, NULL, "Send all of standard input as one message.", FLAG(multiline) },
	{ "verbatim", 0, NULL, "Send the text as it is, without formatting or mentions.",
	  FLAG(verbatim) },
	{ "id", 'i', "KEY",
	  "Idempotency key. Repeating the command with the same KEY sends no duplicates.",
	  STRING(id) },
	{ "ttl", 0, "DURATION",
	  "Make the messages disappear DURATION after sending, even if they are unread, such as "
	  "5m or 8h (at most 30d).",
	  CLI_CUSTOM(parse_ttl) },
	{ "message", 'm', "ID",
	  "Select the message by its ID or a prefix of it. The ID is the \"mid\" field in "
	  "the output of \"quipu history --json\".",
	  STRING(message) },
	{ "output", 'o', "DIR", "Save files in DIR. Default: the current directory.",
	  STRING(output) },
	{ "save", 0, "FILE", "Write the picture, usually WebP, to the new file FILE.",
	  STRING(save) },
	{ "force", 0, NULL, "Proceed although that cannot be undone.", FLAG(force) },

	{ "count", 'n', "N", "Show only the last N messages.", NUMBER(count) },
	{ "count", 'n', "N", "Exit after N messages.", NUMBER(count), .id = "follow-count" },
	{ "since", 0, "DATE",
	  "Start at the first message of this day, such as 2030-01-31, in the local time zone. "
	  "--count then selects the first N messages.",
	  CLI_CUSTOM(parse_since) },
	{ "from", 'f', "N",
	  "First print the messages stored on this device, starting at inbox number N "
	  "(the \"n\" field of the --json output).",
	  CLI_CUSTOM(parse_from) },
	{ "consumer", 0, "NAME",
	  "Remember the position under NAME, so that several scripts each get every message. "
	  "Default: follow, or auto-ack if printing a message acknowledges it.",
	  STRING(consumer) },
	{ "consumer", 0, "NAME", "The name that was passed to \"quipu follow\". Default: follow.",
	  STRING(consumer), .id = "ack-consumer" },
	{ "auto-ack", 0, NULL,
	  "With --json, count a message as handled once it is printed. The messages in the pipe "
	  "are then lost if the reader fails.",
	  FLAG(auto_ack) },
	{ "sync", 's', NULL, "Fetch new messages from the server first.", FLAG(sync) },
	{ "sync", 's', NULL, "Exit once all waiting messages have been received.", FLAG(sync),
	  .id = "follow-sync" },
	{ "remote", 'r', NULL,
	  "List the incoming messages that the server still stores (default: the last 100).",
	  FLAG(remote) },
	{ "all", 'a', NULL, "Include control messages, such as edits and reactions.", FLAG(all) },
	{ "all", 'a', NULL, "Include archived and deleted chats, and contacts without messages.",
	  FLAG(all), .id = "all-chats" },
	{ "all", 'a', NULL, "Cancel all waiting messages of the chat.", FLAG(all),
	  .id = "all-waiting" },
	{ "receipts", 0, NULL, "Send a delivery receipt for each message.", FLAG(receipts) },
	{ "no-receipts", 0, NULL, "Do not send receipts, typing indicators or your online status.",
	  FLAG(no_receipts) },

	{ "name", 'N', "NAME", "Your name in the new profile; with link, the name of this device.",
	  STRING(name) },
	{ "gateway", 'g', "URL", "Server address, such as wss://chat.example.org. May be repeated.",
	  CLI_CUSTOM(add_gateway) },
	{ "ca", 0, "FILE", "CA certificate with which to verify wss:// gateways.", STRING(ca) },
	{ "token", 't', "TOKEN", "Access token issued by the server's operator.", STRING(token) },
	{ "pin-file", 0, "FILE", "Read the PIN from the first line of FILE instead of prompting.",
	  STRING(secret_file) },
	{ "passphrase-file", 0, "FILE",
	  "Read the passphrase from the first line of FILE instead of prompting.",
	  STRING(secret_file) },
	{ "qr", 0, NULL, "Print the QR code even if the output is not a terminal.", FLAG(qr) },
	{ 0 },
};

/* Definitions of the common arguments, which the help of each command repeats. */
#define ABOUT_CHAT \
	"CHAT is the name or the 16-digit hex ID of a contact or a group, or a phone number."
#define ABOUT_FETCHED \
	"The command shows what this device has fetched; `quipu chats --sync` fetches changes."
#define ABOUT_GROUP "GROUP is a group's name or ID, as shown by \"quipu group list\"."
#define ABOUT_CONTACT \
	"CONTACT is a contact's name or phone number, or an account ID of 16 hex digits."
#define ABOUT_DURATION "DURATION is a value such as 30s, 5m, 8h, 1d or 2w."
#define ABOUT_RECOVERY                                                                      \
	"This also recovers a device that has stopped, and keeps its messages. --name and " \
	"--gateway are then optional."

static const struct cli_command commands[] = {
	{ "chat", "CHAT", "Chat interactively", RUN(cmd_chat), .section = "Messages",
	  .options = "count ttl original verbatim no-receipts",
	  .description = "Shows the last 20 messages, or all unread ones, then sends each line "
			 "that you type. Type "
			 "/help for commands and /quit to exit.\n" ABOUT_CHAT,
	  .example = "quipu chat bob" },
	{ "send", "CHAT [TEXT...]", "Send a message or files", RUN(cmd_send), .text_from = 2,
	  .options = "file original once multiline verbatim id ttl",
	  .description =
		  "Without TEXT or --file, sends each line of standard input as a "
		  "message. Exits when the server has acknowledged all messages. In a "
		  "group, @NAME mentions a member. TEXT may contain *bold*, _italic_, "
		  "~strikethrough~ and `code`; standard input is not formatted.\n" ABOUT_CHAT,
	  .example = "quipu send bob 'See you at 8'\n"
		     "quipu send me 'A note to self'\n"
		     "quipu send --file beach.jpg bob 'Our view'\n"
		     "quipu send -- \"$CHAT\" \"$TEXT\"" },
	{ "reply", "CHAT TEXT...", "Reply to the last message received", RUN(cmd_reply),
	  .text_from = 2, .options = "message verbatim",
	  .description = "Use --message to reply to another message.\n" ABOUT_CHAT,
	  .example = "quipu reply bob 'Sounds good'" },
	{ "react", "CHAT [EMOJI]", "React to the last message received", RUN(cmd_react),
	  .text_from = 2, .options = "message",
	  .description = "Without EMOJI, removes your reaction. Use --message to react to "
			 "another message.\n" ABOUT_CHAT,
	  .example = "quipu react bob 👍" },
	{ "edit", "CHAT TEXT...", "Edit your last message", RUN(cmd_edit), .text_from = 2,
	  .options = "message verbatim",
	  .description = "A message can be edited for 24 hours after it was sent. Use "
			 "--message to edit an earlier one.\n" ABOUT_CHAT,
	  .example = "quipu edit bob 'See you at 9'" },
	{ "delete", "CHAT", "Delete your last message for everyone", RUN(cmd_delete),
	  .options = "message local",
	  .description =
		  "Use --message to delete an earlier message that you sent. The admins "
		  "of a group can delete any of its messages that way. With --local, deletes a "
		  "message of any sender, with its attachments, from this device "
		  "only.\n" ABOUT_CHAT,
	  .example = "quipu delete bob" },
	{ "forward", "CHAT TO", "Forward the last message of a chat", RUN(cmd_forward),
	  .options = "message",
	  .description = "Sends a copy of the message, with its attachments, to the chat TO. Use "
			 "--message to forward an earlier one.\n" ABOUT_CHAT,
	  .example = "quipu forward bob trip" },
	{ "poll", "", "Create polls and vote",
	  .description = "\"quipu history\" shows a poll with its numbered options, and who "
			 "has voted for each.",
	  .example = "quipu poll create trip 'Which day?' Friday Saturday\n"
		     "quipu poll vote trip 2" },
	{ "poll create", "CHAT QUESTION OPTION...", "Send a poll", RUN(cmd_poll_create),
	  .text_from = 2, .options = "multiple",
	  .description = "A poll has 2 to 12 options. Everyone in the chat sees who votes for "
			 "which.\n" ABOUT_CHAT,
	  .example = "quipu poll create --multiple trip 'Which days?' Friday Saturday Sunday" },
	{ "poll vote", "CHAT [NUMBER...]", "Vote on the last poll", RUN(cmd_poll_vote),
	  .options = "message",
	  .description = "Replaces your vote with the options that have these numbers, or "
			 "retracts it. Use --message to vote on an earlier poll.\n" ABOUT_CHAT,
	  .example = "quipu poll vote trip 1 3" },
	{ "poll close", "CHAT", "Close your last poll", RUN(cmd_poll_close), .options = "message",
	  .description =
		  "Later votes do not count. Use --message to close an earlier poll.\n" ABOUT_CHAT,
	  .example = "quipu poll close trip" },
	{ "share", "", "Send a location or a contact card",
	  .example = "quipu share location bob 48.8583,2.2944" },
	{ "share location", "CHAT POSITION [LABEL...]", "Send a location", RUN(cmd_location),
	  .text_from = 2,
	  .description = "POSITION is LATITUDE,LONGITUDE in degrees, optionally followed by a "
			 "comma and the accuracy in meters.\n" ABOUT_CHAT,
	  .example = "quipu share location bob 48.8583,2.2944 'Eiffel Tower'" },
	{ "share card", "CHAT NUMBER NAME...", "Send a contact card", RUN(cmd_card), .text_from = 2,
	  .description = "Sends a phone number with a name. The recipient can use the number "
			 "as the CHAT of any command.\n" ABOUT_CHAT,
	  .example = "quipu share card bob +12025550123 Carol" },
	{ "open", "CHAT", "Open the last unopened view-once message", RUN(cmd_open),
	  .options = "message sync",
	  .description = "Erases the message on all your devices, and writes its photo, video "
			 "or audio to standard output, which must be a pipe. The sender sees "
			 "that you have opened it.\n" ABOUT_CHAT,
	  .example = "quipu open bob | mpv -" },
	{ "history", "[CHAT]", "Show past messages", RUN(cmd_history),
	  .options = "count since sync remote all",
	  .description = "Prints the messages stored on this device, oldest first. Without "
			 "CHAT, prints those of all chats. Works offline unless --sync or "
			 "--remote is given.\n" ABOUT_CHAT,
	  .example = "quipu history bob --sync --count 10" },
	{ "stars", "[CHAT]", "Show your starred messages", RUN(cmd_stars), .options = "count sync",
	  .description = "Stars appear on all your devices, and on no one else's.\n" ABOUT_CHAT,
	  .example = "quipu stars" },
	{ "stars add", "CHAT", "Star the last message of a chat", RUN(cmd_stars_add),
	  .options = "message", .example = "quipu stars add bob" },
	{ "stars remove", "CHAT", "Remove the star of the last starred message of a chat",
	  RUN(cmd_stars_remove), .options = "message", .example = "quipu stars remove bob" },
	{ "pins", "CHAT", "Show the pinned messages of a chat", RUN(cmd_pins), .options = "sync",
	  .description = "Everyone in the chat sees the same pins, at most ten.\n" ABOUT_CHAT,
	  .example = "quipu pins trip" },
	{ "pins add", "CHAT", "Pin the last message of a chat for everyone", RUN(cmd_pins_add),
	  .options = "message", .example = "quipu pins add trip" },
	{ "pins remove", "CHAT", "Unpin the last pinned message of a chat", RUN(cmd_pins_remove),
	  .options = "message", .example = "quipu pins remove trip" },
	{ "search", "TEXT...", "Search the messages on this device", RUN(cmd_search),
	  .text_from = 1, .options = "count",
	  .description = "Prints the messages of all chats whose text or file names contain "
			 "all words of TEXT, in any order and ignoring case. Works offline.",
	  .example = "quipu search dinner" },
	{ "follow", "", "Print messages as they arrive", RUN(cmd_follow),
	  .options = "follow-count from consumer auto-ack follow-sync all receipts",
	  .description = "Prints the new messages of all chats until it is interrupted. The "
			 "next run continues after the last message printed or, with --json, "
			 "after the last one that was passed to \"quipu ack\". After a crash, "
			 "a message may be printed again.",
	  .example = "quipu follow --json" },
	{ "ack", "CURSOR", "Confirm that a script has handled an event", RUN(cmd_ack),
	  .options = "ack-consumer",
	  .description = "CURSOR is the \"cursor\" field of an event from \"quipu follow --json\". "
			 "Later runs of \"quipu follow\" with the same --consumer omit that event "
			 "and all earlier ones. Works offline.",
	  .example = "quipu ack --consumer bot 42" },
	{ "prove", "CHAT", "Print a proof that the server has logged your last message",
	  RUN(cmd_prove), .options = "message",
	  .description =
		  "The server signs the proof, and `quipu-audit check-proof` verifies it. It "
		  "shows who wrote to whom and when, but not the text. Use --message to "
		  "select an earlier message that the server still stores.\n" ABOUT_CHAT,
	  .example = "quipu prove bob >message.proof" },
	{ "get", "[CHAT|NUMBER...]", "List or save attachments", RUN(cmd_get),
	  .options = "output sync",
	  .description = "Lists all attachments, or those of CHAT, with their state: stored, "
			 "downloading, remote, requested or unavailable. With numbers from "
			 "that list, saves the files, and downloads them first if necessary. "
			 "Repeat the command to resume an interrupted download. A file that "
			 "the server has deleted is requested again from its sender and from "
			 "your other devices.\n" ABOUT_CHAT,
	  .example = "quipu get bob\n"
		     "quipu get 3 --output ~/Downloads" },
	{ "storage", "[CHAT]", "Show the space that attachments use", RUN(cmd_storage),
	  .description = "Lists the chats that have attachments on this device, and the 50 "
			 "largest files.\n" ABOUT_CHAT,
	  .example = "quipu storage" },
	{ "storage remove", "CHAT|NUMBER", "Remove attachments from this device",
	  RUN(cmd_storage_remove),
	  .description = "Removes all files of CHAT, or the one with NUMBER, also where they "
			 "were forwarded. The messages stay. \"quipu get\" downloads a file "
			 "again if the server or another device still has it. Files that are "
			 "still being sent are kept.",
	  .example = "quipu storage remove bob\n"
		     "quipu storage remove 3" },
	{ "flush", "", "Send the messages that are waiting in the outbox", RUN(cmd_flush),
	  .description = "The outbox is a queue on this device. It holds the messages that the "
			 "server has not acknowledged yet, for example because you were "
			 "offline.",
	  .example = "quipu flush --timeout 30" },
	{ "outbox", "[CHAT]", "List the messages that wait to be sent, and why", RUN(cmd_outbox),
	  .description =
		  "A chat that cannot take messages now, for example because the recipient's "
		  "mailbox is full, delays no other chat. Works offline.\n" ABOUT_CHAT,
	  .example = "quipu outbox" },
	{ "cancel", "CHAT", "Cancel the last message that waits to be sent", RUN(cmd_cancel),
	  .options = "message all-waiting",
	  .description = "The recipients never get a cancelled message. If the server turns out to "
			 "have stored it already, it is deleted for everyone instead.\n" ABOUT_CHAT,
	  .example = "quipu cancel --all bob" },

	{ "chats", "", "List, mute, pin, archive, export or delete your chats", RUN(cmd_chats),
	  .section = "Chats", .options = "sync all-chats",
	  .description = "Pinned chats come first, then the most recent ones. \"@\" marks "
			 "an unread mention of you.",
	  .example = "quipu chats --sync" },
	{ "chats delete", "CHAT", "Delete a chat on all your devices", RUN(cmd_chats_delete),
	  .description =
		  "Deletes the messages of the chat, up to the newest one on this device. The "
		  "other participants keep theirs. The chat returns with its next "
		  "message.\n" ABOUT_CHAT,
	  .example = "quipu chats delete bob" },
	{ "chats export", "CHAT DIR", "Save a chat as plain text, with its files",
	  RUN(cmd_chats_export), .options = "sync",
	  .description = "Creates DIR with the file chat.txt and the attachments that are on this "
			 "device. Nothing in it is encrypted. Disappearing messages are left "
			 "out.\n" ABOUT_CHAT,
	  .example = "quipu chats export bob bob-2030" },
	{ "chats calls", "[CHAT]", "Show past calls", RUN(cmd_calls), .options = "count sync",
	  .description = "Prints the calls with CHAT, or with everyone, oldest first. Works "
			 "offline unless --sync is given.",
	  .example = "quipu chats calls --count 10" },
	{ "chats unread", "CHAT", "Mark a chat as unread on all your devices", RUN(cmd_unread),
	  .description = "The mark stays until you read the chat.\n" ABOUT_CHAT,
	  .example = "quipu chats unread bob" },
	{ "chats read", "CHAT", "Mark a chat as read on all your devices", RUN(cmd_read),
	  .description = ABOUT_CHAT, .example = "quipu chats read bob" },
	{ "chats mute", "CHAT [DURATION|off]", "Mute or unmute a chat", RUN(cmd_mute),
	  .description = "\"quipu chat\" shows no notices about new messages in a muted chat. "
			 "Without DURATION, the chat stays muted until you unmute it with "
			 "\"off\".\n" ABOUT_CHAT " " ABOUT_DURATION,
	  .example = "quipu chats mute trip 8h" },
	{ "chats pin", "CHAT [off]", "Pin a chat to the top of the chat list", RUN(cmd_pin),
	  .description = "\"quipu chats\" lists pinned chats first. Add \"off\" to unpin the "
			 "chat.\n" ABOUT_CHAT,
	  .example = "quipu chats pin bob" },
	{ "chats archive", "CHAT [off]", "Hide a chat from the chat list", RUN(cmd_archive),
	  .description = "\"quipu chats\" lists archived chats only with --all. Add \"off\" to "
			 "unarchive the chat.\n" ABOUT_CHAT,
	  .example = "quipu chats archive trip" },
	{ "chats label", "CHAT [LABEL] [off]", "Show, add or remove the labels of a chat",
	  RUN(cmd_label), .text_from = 2,
	  .description = "A label is a tag of your choice that \"quipu chats\" shows on all "
			 "your devices. Without LABEL, shows the labels. Add \"off\" to remove "
			 "LABEL.\n" ABOUT_CHAT,
	  .example = "quipu chats label bob work\n"
		     "quipu chats label bob work off" },
	{ "timer", "CHAT [DURATION|off]", "Show or set the disappearing-message timer",
	  RUN(cmd_timer),
	  .description = "New messages disappear DURATION after they are read, and \"off\" "
			 "keeps them. Without either, shows the current timer.\n" ABOUT_CHAT
			 " " ABOUT_DURATION,
	  .example = "quipu timer bob 1w" },
	{ "group", "", "Create and manage groups",
	  .description = "Use a group's name as the CHAT of any other command.",
	  .example = "quipu group create trip bob carol\n"
		     "quipu send trip 'Who is driving?'" },
	{ "group create", "NAME CONTACT...", "Create a group", RUN(cmd_group_create),
	  .text_from = 1,
	  .description = "Creates a group with the given contacts. Other commands refer "
			 "to the group by NAME.\n" ABOUT_CONTACT,
	  .example = "quipu group create 'Trip to Rome' bob carol" },
	{ "group list", "", "List your groups", RUN(cmd_group_list), .description = ABOUT_FETCHED,
	  .example = "quipu group list" },
	{ "group members", "GROUP", "Show the members and rules of a group", RUN(cmd_group_members),
	  .description = ABOUT_GROUP " " ABOUT_FETCHED, .example = "quipu group members trip" },
	{ "group add", "GROUP CONTACT...", "Add members", RUN(cmd_group_add),
	  .description = ABOUT_GROUP " " ABOUT_CONTACT, .example = "quipu group add trip dave" },
	{ "group remove", "GROUP CONTACT...", "Remove members", RUN(cmd_group_remove),
	  .description = ABOUT_GROUP " " ABOUT_CONTACT, .example = "quipu group remove trip dave" },
	{ "group leave", "GROUP", "Leave a group", RUN(cmd_group_leave), .options = "force",
	  .description = ABOUT_GROUP, .example = "quipu group leave trip" },
	{ "group rename", "GROUP NAME...", "Rename a group for all members", RUN(cmd_group_rename),
	  .text_from = 2, .description = ABOUT_GROUP, .example = "quipu group rename trip rome" },
	{ "group describe", "GROUP TEXT...", "Set or remove the group's description",
	  RUN(cmd_group_describe), .text_from = 2,
	  .description = "The TEXT \"off\" removes the description. \"quipu group members\" shows "
			 "it.\n" ABOUT_GROUP,
	  .example = "quipu group describe trip 'Rome, 3 to 9 May'" },
	{ "group picture", "GROUP [FILE|off]", "Show, set or remove the group's picture",
	  RUN(cmd_group_picture), .options = "save",
	  .description =
		  "The image in FILE is scaled down, and its metadata is removed.\n" ABOUT_GROUP,
	  .example = "quipu group picture trip rome.jpg" },
	{ "group timer", "GROUP DURATION|off", "Set the disappearing-message timer",
	  RUN(cmd_group_timer),
	  .description = "New messages in the group disappear DURATION after they are read, "
			 "and \"off\" keeps them.\n" ABOUT_GROUP " " ABOUT_DURATION,
	  .example = "quipu group timer trip 1d" },
	{ "group promote", "GROUP CONTACT", "Make a member an admin", RUN(cmd_group_promote),
	  .description = ABOUT_GROUP " " ABOUT_CONTACT, .example = "quipu group promote trip bob" },
	{ "group demote", "GROUP CONTACT", "Make an admin a regular member", RUN(cmd_group_demote),
	  .options = "force", .description = ABOUT_GROUP " " ABOUT_CONTACT,
	  .example = "quipu group demote trip bob" },
	{ "group rules", "GROUP ACTION everyone|admins",
	  "Choose which members may perform an action", RUN(cmd_group_rules),
	  .description = "Allows ACTION to all members (\"everyone\") or only to the admins "
			 "(\"admins\"). ACTION is \"write\" (send messages), \"add\" (add "
			 "members) or \"name\" (change the group's name, picture, description and "
			 "disappearing-message timer). With \"join admins\", those who use the "
			 "invitation code wait until an admin approves them.\n" ABOUT_GROUP,
	  .example = "quipu group rules trip write admins" },
	{ "group invite", "GROUP [new|off]", "Show, replace or revoke the invitation code",
	  RUN(cmd_group_invite), .options = "qr",
	  .description =
		  "Anyone who has the code can join with \"quipu group join\". Only admins "
		  "can create a code, and only the device that created it can show it. "
		  "\"new\" creates another code and ends the old one, and \"off\" revokes it. "
		  "A code also ends when a member is removed, an admin registers again, the "
		  "last admin leaves or is demoted, or its creator removes a device.\n" ABOUT_GROUP,
	  .example = "quipu group invite trip" },
	{ "group join", "INVITATION", "Join a group with an invitation code", RUN(cmd_group_join),
	  .text_from = 1,
	  .description = "INVITATION is the code that an admin gets from \"quipu group "
			 "invite\", or an invite link of the web app.",
	  .example = "quipu group join \"$INVITATION\"" },
	{ "group invitations", "", "List the groups that non-contacts added you to",
	  RUN(cmd_group_invitations),
	  .description = "You receive only the first few messages of such a group until you "
			 "run \"quipu group accept\". To leave it instead, run \"quipu group "
			 "decline\".",
	  .example = "quipu group invitations" },
	{ "group accept", "GROUP", "Accept a group that a non-contact added you to",
	  RUN(cmd_group_accept),
	  .description = "Until you accept such a group, you receive only its first few "
			 "messages. \"quipu group invitations\" lists these groups.\n" ABOUT_GROUP,
	  .example = "quipu group accept trip-group" },
	{ "group decline", "GROUP", "Decline a group that a non-contact added you to",
	  RUN(cmd_group_decline),
	  .description = "Stops the delivery of the group's messages and leaves the group. "
			 "\"quipu group invitations\" lists the pending groups.\n" ABOUT_GROUP,
	  .example = "quipu group decline trip-group" },
	{ "group approve", "GROUP CONTACT", "Approve a request to join, or a re-registered member",
	  RUN(cmd_group_approve),
	  .description =
		  "An admin can approve the requests that \"quipu group members\" lists.\n"
		  "Also lets a member read and write again after its phone number was registered "
		  "again. Any member who may add others can do this. The number may now belong "
		  "to another person, so compare \"quipu safety\" with the member "
		  "first.\n" ABOUT_GROUP " " ABOUT_CONTACT,
	  .example = "quipu safety bob verified\n"
		     "quipu group approve trip bob" },
	{ "group deny", "GROUP CONTACT", "Deny a request to join", RUN(cmd_group_deny),
	  .description =
		  "The account can ask again until you replace the invitation code.\n" ABOUT_GROUP
		  " " ABOUT_CONTACT,
	  .example = "quipu group deny trip 4f0c9a1be2d37715" },

	{ "contacts", "", "List, add or remove contacts", RUN(cmd_contacts), .section = "Contacts",
	  .example = "quipu contacts" },
	{ "contacts add", "NAME ACCOUNT|NUMBER", "Add a contact by account ID or phone number",
	  RUN(cmd_contacts_add), .text_from = 1,
	  .description = "NAME is the name by which other commands refer to the contact. "
			 "ACCOUNT is an ID of 16 hex digits, which the contact can see with "
			 "\"quipu whoami\". NUMBER is a phone number, with + and the "
			 "country code unless it is of your own country.",
	  .example = "quipu contacts add bob +4915112345678" },
	{ "contacts remove", "NAME", "Remove a contact", RUN(cmd_contacts_remove), .text_from = 1,
	  .description = "The account can still send you messages. To prevent that, use "
			 "\"quipu block\".",
	  .example = "quipu contacts remove bob" },
	{ "profile", "[CONTACT]", "Show or change your profile, or show a contact's",
	  RUN(cmd_profile), .options = "sync save",
	  .description = "A profile is the name and picture that an account has chosen for itself. "
			 "Only those who receive its messages can decrypt it.\n" ABOUT_CONTACT,
	  .example = "quipu profile\n"
		     "quipu profile --sync --save bob.webp bob" },
	{ "profile name", "NAME...", "Set the name in your profile", RUN(cmd_profile_name),
	  .text_from = 1, .example = "quipu profile name 'Alice Liddell'" },
	{ "profile picture", "FILE|off", "Set or remove the picture in your profile",
	  RUN(cmd_profile_picture),
	  .description = "The image in FILE is scaled down, and its metadata is removed.",
	  .example = "quipu profile picture me.jpg" },
	{ "find", "NUMBER...", "Find accounts by phone number", RUN(cmd_find),
	  .description = "Prints the account ID for each phone number that is registered and "
			 "discoverable. Numbers of other countries need + and the "
			 "country code. The server "
			 "learns only those that are found.",
	  .example = "quipu find +4915112345678" },
	{ "accept", "CONTACT [NAME]", "Accept a message request", RUN(cmd_accept), .text_from = 2,
	  .description = "Messages from a sender whom you have neither accepted nor written to "
			 "arrive as message requests, and the server limits their number. This "
			 "command makes the sender a contact, named NAME if that is "
			 "given.\n" ABOUT_CONTACT,
	  .example = "quipu accept 3f2a9c0d51b7e846 carol" },
	{ "block", "[CONTACT]", "Block a contact, or list blocked contacts", RUN(cmd_block),
	  .description = "You no longer receive the contact's messages, and the contact is not "
			 "notified. Without CONTACT, lists the blocked contacts.\n" ABOUT_CONTACT,
	  .example = "quipu block mallory" },
	{ "unblock", "CONTACT", "Unblock a contact", RUN(cmd_unblock), .description = ABOUT_CONTACT,
	  .example = "quipu unblock mallory" },
	{ "safety", "CONTACT [verified|CODE]", "Show or verify a safety number", RUN(cmd_safety),
	  .text_from = 2, .options = "qr",
	  .description = "The safety number is a fingerprint of your identity key and your "
			 "contact's. If you both see the same number, your messages are not "
			 "being intercepted. To record that, add \"verified\" after comparing "
			 "the digits, or pass as CODE the text of the QR code on your "
			 "contact's screen.\n" ABOUT_CONTACT,
	  .example = "quipu safety bob\n"
		     "quipu safety bob verified" },

	{ "register", "+NUMBER", "Create an account with your phone number", RUN(cmd_register),
	  .section = "Account and devices", .options = "name gateway ca pin-file force",
	  .description = "Requires --name and --gateway, and prompts for the code sent by SMS. "
			 "Write the number in international format. This device becomes the "
			 "account's primary device. If the account has a backup, it also prompts "
			 "for the recovery key, or the word \"skip\".\n" ABOUT_RECOVERY,
	  .example = "quipu register +4915112345678 -N alice -g wss://chat.example.org:443" },
	{ "login", "[FILE]", "Log in with a profile file or an access token", RUN(cmd_login),
	  .options = "token name gateway ca",
	  .description = "Imports the profile in FILE, or from standard input if FILE is "
			 "\"-\". With --token, replaces the token of an existing profile, "
			 "or creates a profile from --name and --gateway.\n"
			 "Encryption keys are not imported. To use a directory from \"quipuctl "
			 "invite\", pass the whole directory to --home instead.",
	  .example = "quipu login alice.json\n"
		     "quipu login --token \"$TOKEN\"" },
	{ "whoami", "", "Show your name, account and device", RUN(cmd_whoami),
	  .example = "quipu whoami" },
	{ "server", "", "Show or change the addresses of your server", RUN(cmd_server),
	  .options = "gateway ca",
	  .description = "--gateway replaces all stored addresses. Use it when the server has "
			 "moved; it does not move your account to another server.",
	  .example = "quipu server\n"
		     "quipu server --gateway wss://chat.example.org" },
	{ "token", "", "Print an access token for the REST API", RUN(cmd_token),
	  .description = "The token is renewed first if it is about to expire. Keep it secret.",
	  .example = "quipu token" },
	{ "link", "", "Link this device to an existing account", RUN(cmd_link),
	  .options = "name gateway ca qr",
	  .description =
		  "Shows a code for your primary device. "
		  "Enter it there with \"quipu devices add\", or scan it in the web app. Both "
		  "devices then ask for confirmation, and your message history is "
		  "transferred. --name defaults to the host name.\n" ABOUT_RECOVERY,
	  .example = "quipu link --gateway wss://chat.example.org" },
	{ "link history", "DEVICE", "Send your message history to a linked device again",
	  RUN(cmd_link_history),
	  .description = "Use this if the transfer failed while the device was being linked. "
			 "DEVICE is a number listed by \"quipu devices\".",
	  .example = "quipu link history 2" },
	{ "devices", "", "List, add or remove your devices", RUN(cmd_devices),
	  .description = "Each device reports its own activity, at most every six hours. "
			 "The server cannot read the names.",
	  .example = "quipu devices" },
	{ "devices add", "", "Link another device to your account", RUN(cmd_devices_add),
	  .description =
		  "Run this on your primary device. It reads the code that the new device "
		  "shows, and then your confirmation, from standard input. Both devices "
		  "then show six digits. Confirm on the new device only if they are the "
		  "same.\n"
		  "With --json, both devices print a \"confirm\" event and wait for the line "
		  "\"yes\".",
	  .example = "quipu devices add" },
	{ "devices rename", "DEVICE NAME", "Rename one of your devices", RUN(cmd_devices_rename),
	  .text_from = 2, .description = "DEVICE is a number listed by \"quipu devices\".",
	  .example = "quipu devices rename 2 'Work laptop'" },
	{ "devices remove", "DEVICE", "Log out and remove a device", RUN(cmd_devices_remove),
	  .description = "The device loses access to your account and receives no more "
			 "messages. Works only on the primary device. DEVICE is a number listed by "
			 "\"quipu devices\".",
	  .example = "quipu devices remove 2" },
	{ "devices primary", "DEVICE", "Make a linked device the primary one",
	  RUN(cmd_devices_primary),
	  .description = "Run this on your primary device, which stays linked. DEVICE is a number "
			 "listed by \"quipu devices\". That device must be connected, as with "
			 "\"quipu follow\". It "
			 "continues your backup with the same recovery key. Your safety numbers do "
			 "not change.",
	  .example = "quipu devices primary 2" },
	{ "lock", "[off]", "Set or remove the registration lock PIN", RUN(cmd_lock),
	  .options = "pin-file",
	  .description = "Prompts for a PIN, which is then required to register your phone "
			 "number again. This keeps someone who can read your SMS from taking "
			 "over the account. \"off\" removes the lock. Works only on the "
			 "primary device.",
	  .example = "quipu lock" },
	{ "settings", "[NAME on|off]", "Show or change your privacy settings", RUN(cmd_settings),
	  .description = "Without arguments, shows the settings, which apply to all your "
			 "devices. NAME is \"receipts\" (read receipts), \"presence\" (online "
			 "status and typing), \"requests\" (hold the messages of non-contacts as "
			 "requests; if off, anyone is treated as accepted) or \"discovery\" "
			 "(being found by phone number).",
	  .example = "quipu settings presence off" },
	{ "account", "", "Change your phone number, or erase your account",
	  .example = "quipu account number +4915187654321" },
	{ "account number", "+NUMBER", "Move your account to another phone number",
	  RUN(cmd_change_number),
	  .description = "Prompts for the code sent to the new number. Your contacts, groups, keys "
			 "and backup stay. Works only on the primary device.",
	  .example = "quipu account number +4915187654321" },
	{ "account delete", "", "Erase your account on the server", RUN(cmd_delete_account),
	  .options = "force",
	  .description =
		  "Removes all your devices, your undelivered messages, your profile and your "
		  "backup, and releases your phone number. Works only on the primary device.",
	  .example = "quipu account delete --force" },
	{ "backup", "[on|off|now|key|new-key]", "Manage the automatic backup, and export files",
	  RUN(cmd_backup), .options = "force",
	  .description =
		  "Without an argument, shows the age and size of the backup. \"on\" starts it "
		  "and prints the recovery key, which \"quipu register\" needs on a new device. "
		  "The backup holds your messages, attachments, contacts, groups and identity "
		  "key, but no disappearing messages. The primary device updates it while a "
		  "command such as \"quipu chat\" stays connected; \"now\" does so at once, or "
		  "continues a restore. \"key\" prints the recovery key, and \"new-key\" replaces "
		  "it. \"off\" deletes the backup from the server.",
	  .example = "quipu backup on" },
	{ "backup export", "FILE", "Save your message history in an encrypted file",
	  RUN(cmd_export), .options = "passphrase-file",
	  .description = "Prompts for a passphrase. The file also holds contact names and chat "
			 "settings, but no encryption keys, attachments or disappearing messages.",
	  .example = "quipu backup export history.quipu" },
	{ "backup import", "FILE", "Add the messages of an exported file to this device",
	  RUN(cmd_import), .options = "passphrase-file",
	  .description = "Prompts for the file's passphrase. Register or link this device first, "
			 "with the account that exported it.",
	  .example = "quipu backup import history.quipu" },
	{ "monitor", "", "Audit your account in the key transparency log", RUN(cmd_monitor),
	  .description =
		  "The server records each change to an account's devices and keys in a "
		  "public, append-only log. This command lists and verifies every "
		  "device list that was ever published for your account, with the numbers "
		  "of the devices that it added and removed. A new registration is marked "
		  "as a new identity key. The device that registered your phone number also "
		  "checks that it has led to no other account.\n"
		  "If you do not recognize a change, someone else has your identity key or your "
		  "phone number. Register the number again, and set a PIN with \"quipu lock\".",
	  .example = "quipu monitor" },
	{ "monitor reset", "", "Accept new witnesses or a new key for the key log",
	  RUN(cmd_monitor_reset),
	  .description = "This device remembers the state of the server's key transparency "
			 "log, with its key and its witnesses, and refuses to send messages if "
			 "the server contradicts them. This command discards the remembered "
			 "state, so that the server's current log is accepted, even if it is "
			 "part of an attack.\n"
			 "Use it only after the server's operator has announced such a change. "
			 "A restore from a backup does not need it.",
	  .example = "quipu monitor reset" },
	{ 0 },
};

static const struct cli_program program = {
	.name = "quipu",
	.summary = "Send and receive end-to-end encrypted messages",
	.description = "CONTACT is a contact's name or an account ID of 16 hex digits. CHAT is a "
		       "contact or a group. If QUIPU_PASSPHRASE is set, it protects the profile.",
	.exit_status = "0 The command succeeded.\n"
		       "1 The command failed.\n"
		       "2 The command line is invalid.\n"
		       "3 The command timed out, or was interrupted during a transfer.",
	.options = options,
	.commands = commands,
};

int main(int argc, char **argv)
{
	struct app app = { .opt = { .timeout_s = -1, .home = getenv("QUIPU_HOME") } };
	const char *user_home = getenv("HOME");
	char *default_home = NULL;
	struct cli_call call;
	struct err e;
	int rv;

	process_init();
	call = cli_parse(&program, argc, argv, &app.opt);
	if (process_check_threads(THREADS_NEEDED, &e)) {
		fprintf(stderr, "quipu: %s\n", e.msg);
		return APP_FAILED;
	}
	if (!app.opt.home || !*app.opt.home)
		app.opt.home = default_home = xasprintf("%s/.quipu",
							user_home && *user_home ? user_home : ".");
	signal(SIGPIPE, SIG_IGN);
	app_init(&app);
	rv = ((command_fn *)call.command->handler)(&app, call.argv);
	input_close();
	rv = app_exit(&app, rv);
	free(default_home);
	if (fflush(stdout) || ferror(stdout)) {
		fputs("quipu: cannot write to standard output\n", stderr);
		return rv ? rv : APP_FAILED;
	}
	return rv;
}
