/* libquipu: values and events as JSON, for scripts and language bindings. `quipu --json` and the
 * web app use the same mapping, which docs/reference/client-json.md lists.
 *
 * Each function returns one JSON object on one line, which the caller releases with quipu_free().
 * None of them can fail. */
#ifndef QUIPU_CLIENT_QUIPU_JSON_H
#define QUIPU_CLIENT_QUIPU_JSON_H

#ifdef __cplusplus
extern "C" {
#endif

struct quipu;
struct quipu_backup;
struct quipu_conversation;
struct quipu_device;
struct quipu_event;
struct quipu_group;
struct quipu_link;
struct quipu_message;
struct quipu_safety_number;
struct quipu_settings;

/* Call it from the event callback that has received `event`. */
char *quipu_event_json(struct quipu *q, const struct quipu_event *event);

char *quipu_settings_json(const struct quipu_settings *value);
char *quipu_backup_json(const struct quipu_backup *value);
char *quipu_device_json(const struct quipu_device *value);
char *quipu_link_json(const struct quipu_link *value);
char *quipu_safety_number_json(const struct quipu_safety_number *value);
char *quipu_group_json(const struct quipu_group *value);
char *quipu_message_json(const struct quipu_message *value);
char *quipu_conversation_json(const struct quipu_conversation *value);

#ifdef __cplusplus
}
#endif

#endif
