/* Interprets the admin responses that `quipuctl status` and `quipuctl top` both show. */
#ifndef QUIPU_TOOLS_QUIPUCTL_MONITORING_STATUS_H
#define QUIPU_TOOLS_QUIPUCTL_MONITORING_STATUS_H

#include <jansson.h>
#include <stdint.h>

/* Interpret the response to "status", which may be NULL. */
const char *ctl_node_state(const json_t *status);
uint64_t ctl_disk_percent(const json_t *status);

/* Merges one node's response to "workers", which may be NULL, into an array. The field "nodes" of
 * each worker counts the responses that list it. */
void ctl_merge_workers(json_t *merged, const json_t *response);

#endif
