// Refuses a processor without the instructions for which RocksDB is compiled. RocksDB's static
// initializers use them before `main`, so this check is a constructor that runs before those.

#include <stdio.h>
#include <stdlib.h>

__attribute__((constructor(101))) static void check_processor(void) {
    __builtin_cpu_init();
    if (!__builtin_cpu_supports("sse4.2") || !__builtin_cpu_supports("popcnt")) {
        fputs("meridian: unsupported processor: it lacks SSE4.2 or POPCNT. In a virtual machine, "
              "choose the processor type x86-64-v2 or a later one\n",
              stderr);
        _Exit(1);
    }
}
