# Summarises the log of tests/times: each phase, and the ten modules whose tests took the most CPU time.

# The program and at most two levels of modules, as in cases::tenants::joining.
function module_of(test,    parts, n) {
    n = split(test, parts, "::")
    return parts[1] (n > 2 ? "::" parts[2] : "") (n > 3 ? "::" parts[3] : "")
}

# The shell writes the decimal separator of the user's locale.
{ gsub(/,/, ".") }

$1 == "phase" {
    if (!($2 in phase_wall)) phases[++n_phases] = $2
    phase_wall[$2] += $3
    phase_cpu[$2] += $4 + $5
}

$1 == "test" {
    module = module_of($2)
    n_tests[module]++
    wall[module] += $3
    cpu[module] += $4
}

END {
    printf "\n%-52s %8s %8s\n", "Phase", "Wall, s", "CPU, s"
    for (i = 1; i <= n_phases; i++) printf "%-52s %8.0f %8.0f\n", phases[i], phase_wall[phases[i]], phase_cpu[phases[i]]
    printf "%-52s %8.0f\n", "whole run", total

    for (rank = 1; rank <= 10; rank++) {
        top = ""
        for (module in cpu) if (top == "" || cpu[module] > cpu[top]) top = module
        if (top == "") break

        if (rank == 1) printf "\n%-52s %8s %8s %6s\n", "Most expensive modules, with their servers", "Wall, s", "CPU, s", "Tests"
        printf "%-52s %8.0f %8.0f %6d\n", top, wall[top], cpu[top], n_tests[top]
        delete cpu[top]
    }
}
