/* The roles of a quipud process (docs/operations/roles.md). A set of roles is a bit mask. */
#ifndef QUIPU_BASE_CLUSTER_ROLE_H
#define QUIPU_BASE_CLUSTER_ROLE_H

#include <stddef.h>

enum role { ROLE_LOG = 1, ROLE_GATEWAY = 2, ROLE_PUSH = 4, ROLE_MEDIA = 8 };

/* The roles that a worker can have. */
#define WORKER_ROLES (ROLE_GATEWAY | ROLE_PUSH | ROLE_MEDIA)
#define ROLES_TEXT_MAX sizeof "log,gateway,push,media"

/* Returns the role whose name is the `len` bytes at `name`, or 0. */
unsigned role_parse(const char *name, size_t len);

/* Returns the roles in a list such as "gateway, push", or 0 if one of them is unknown. */
unsigned roles_parse(const char *list);

/* Joins the names of `roles` with `separator`, in the order of enum role. Returns `out`. */
const char *roles_format(char out[ROLES_TEXT_MAX], unsigned roles, char separator);

#endif
