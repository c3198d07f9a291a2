/* The name of a rack, which is a set of nodes that may fail together, such as a cloud's zone. */
#ifndef QUIPU_BASE_CLUSTER_RACK_H
#define QUIPU_BASE_CLUSTER_RACK_H

#include <stddef.h>

#define RACK_NAME_MAX 63 /* the limit of a label's value in Kubernetes */

/* Validates a name: letters, digits, '.', '_' and '-'. It may be empty. */
bool rack_name_valid(const char *p, size_t n);

#endif
