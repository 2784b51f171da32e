//! From a collation's weights to the tokens that stand for them: equal texts must get equal tokens,
//! whatever surrounds them.

use std::collections::{BTreeMap, BTreeSet};

use super::weights::{Contraction, Weight, Weights};

pub(crate) type Tokens = BTreeMap<u32, Vec<u32>>;

/// The smallest character that has a weight alone stands for it; weights that no character has
/// alone get numbers after Unicode's.
pub(crate) fn tokens(weights: &Weights, contractions: &[Contraction]) -> Tokens {
    let erased = erased(weights, contractions);
    let mut names: BTreeMap<&Weight, u32> = BTreeMap::new();
    for (c, weights) in weights {
        if let [weight] = weights.as_slice() {
            names.entry(weight).or_insert(*c);
        }
    }

    let mut next = 0x11_0000;
    for weight in weights.values().flatten() {
        names.entry(weight).or_insert_with(|| {
            next += 1;
            next
        });
    }

    let token =
        |weight: &Weight| (!erased.contains(weight)).then(|| names.get(weight).copied()).flatten();
    weights.iter().map(|(c, weights)| (*c, weights.iter().filter_map(token).collect())).collect()
}

/// Weights to leave out, so that a contraction has the tokens of its parts.
fn erased(weights: &Weights, contractions: &[Contraction]) -> BTreeSet<Weight> {
    let mut erased = BTreeSet::new();
    for Contraction { first, second, weights: both } in contractions {
        let left = |all: &[Weight]| -> Vec<Weight> {
            all.iter().filter(|one| !erased.contains(*one)).cloned().collect()
        };

        let of = |c: &u32| left(weights.get(c).map(Vec::as_slice).unwrap_or_default());
        let both = left(both);
        let first = of(first);
        let second = of(second);
        if both == [first.clone(), second.clone()].concat() {
            continue;
        }

        // `l·` weighs what `l` does; a Thai vowel changes places with the consonant after it.
        if both == first {
            erased.extend(second);
        } else if both == second || both == [second.clone(), first.clone()].concat() {
            erased.extend(first);
        } else {
            erased.extend([both, first, second].concat());
        }
    }

    erased
}
