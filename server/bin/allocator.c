// Makes the allocator return blocks of more than 4 MiB to the system at once. Otherwise it keeps them
// for a second, which takes a small node that gets values of megabytes beyond its `memory-bytes`.

#include <mimalloc.h>

__attribute__((constructor)) static void return_large_blocks(void) {
    mi_option_set_default(mi_option_arena_max_object_size, 4096); // KiB
}
