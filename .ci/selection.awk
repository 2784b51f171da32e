# Prints .ci/selection as a filterset of cargo-nextest. tests/tidy checks the lines.

# The tests of a module and of its submodules whose names, after the module's, match `pattern`.
function tests(module, pattern,    end) {
    module = module "::"
    end = index(module, "::")
    return "(binary(=" substr(module, 1, end - 1) ") & test(/^" substr(module, end + 2) pattern "/))"
}

{ sub(/#.*/, "") }

NF {
    choices[$1] = $2
    for (i = 3; i <= NF; i++) words[$1] = words[$1] (i > 3 ? "|" : "") $i
}

END {
    printf "none()"
    for (module in choices) {
        if (choices[module] == "none") continue

        matching = tests(module, ".*(" words[module] ")")
        filter = choices[module] == "only" ? matching : tests(module, "")
        if (choices[module] == "except") filter = filter " - " matching

        # A submodule in a file of its own has its own line.
        for (other in choices) if (index(other, module "::") == 1) filter = filter " - " tests(other, "")
        printf " | (%s)", filter
    }
}
