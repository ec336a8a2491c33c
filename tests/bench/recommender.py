"""Two recommenders that are trained on real listens, and requests that are drawn from them.

The listens are a text file whose rows have a listener, an item and a number of plays. The data has no skips, so they
are modelled. An item that the listener has really heard is streamed in 95 % of its plays. Any other item is streamed
in 25 to 70 %, by its nearness to those.
"""

from __future__ import annotations

import random
from dataclasses import dataclass
from pathlib import Path

import numpy as np
from numpy.typing import NDArray
from scipy import sparse

# A request takes its candidates at random from the listener's best items.
POOL, CANDIDATES, SLATE_LENGTH = 150, 100, 10
HELD_OUT_SHARE = 0.3
FACTORS, RIDGE, ROUNDS = 32, 12.0, 8


@dataclass
class Requests:
    """One row for each request, and one column for each candidate. The most relevant candidate comes first."""

    listeners: NDArray
    # The items are numbered by falling popularity.
    items: NDArray
    relevances: NDArray
    stream_chances: NDArray

    def is_streamed(self, row: int, column: int) -> bool:
        """Whether the listener would stream this candidate. The answer is the same with and without promotion."""
        return bool(random.Random(f"{row}t{self.items[row, column]}").random() < self.stream_chances[row, column])


def _read(path: Path) -> sparse.csr_matrix:
    rows = [row for row in map(str.split, path.read_text().splitlines()) if len(row) == 3 and row[2].isdigit()]
    listeners, items, plays = zip(*rows, strict=True)
    positions = tuple(np.unique(ids, return_inverse=True)[1] for ids in (listeners, items))
    matrix = sparse.csr_matrix((np.array(plays, float), positions))
    matrix = matrix[:, matrix.getnnz(0) >= 4]
    matrix = matrix[matrix.getnnz(1) >= 10]
    return matrix[:, np.argsort(-matrix.getnnz(0), kind="stable")]


def _als(train: sparse.csr_matrix, chance: np.random.Generator) -> NDArray:
    """Factorises the matrix by alternating least squares, with more confidence in more plays."""
    confidence = train.copy()
    confidence.data = 5 * np.log1p(confidence.data) / np.log1p(confidence.data).mean()

    def solve(matrix: sparse.csr_matrix, fixed: NDArray) -> NDArray:
        base, solved = fixed.T @ fixed + RIDGE * np.eye(FACTORS), np.zeros((matrix.shape[0], FACTORS))
        for row in range(matrix.shape[0]):
            part = slice(matrix.indptr[row], matrix.indptr[row + 1])
            heard, weights = fixed[matrix.indices[part]], matrix.data[part]
            solved[row] = np.linalg.solve(base + (heard.T * weights) @ heard, heard.T @ (1 + weights))
        return solved

    items = chance.normal(0, 0.1, (train.shape[1], FACTORS))
    for _ in range(ROUNDS):
        listeners = solve(confidence, items)
        items = solve(confidence.T.tocsr(), listeners)
    return listeners @ items.T


def _knn(train: sparse.csr_matrix, profiles: sparse.csr_matrix) -> NDArray:
    """Sums the cosine similarity of each item to the items of each profile."""
    heard = (train > 0).astype(np.float32)
    unit = heard @ sparse.diags(1 / np.sqrt(heard.getnnz(0) + 2.0))
    similar = (unit.T @ unit).astype(np.float32).toarray()
    np.fill_diagonal(similar, 0)
    return (profiles > 0).astype(np.float32) @ similar


class Recommender:
    """Knows each listener's best items among those that the listener has not heard in the training data."""

    def __init__(self, listens: Path, model: str, chance: np.random.Generator) -> None:
        plays = _read(listens)
        train = plays.copy()
        train.data[chance.random(train.nnz) < HELD_OUT_SHARE] = 0
        train.eliminate_zeros()
        held_out = plays - train
        scores = _als(train, chance) if model == "als" else _knn(train, train)
        scores[train.nonzero()] = -np.inf
        self.item_count: int = plays.shape[1]
        self._items = np.argsort(-scores, 1)[:, :POOL]
        self._relevances = np.take_along_axis(scores, self._items, 1).clip(1e-6).astype(float)
        is_heard = np.take_along_axis((held_out > 0).toarray(), self._items, 1)
        nearness = np.take_along_axis(_knn(train, held_out), self._items, 1) + 1e-9 * chance.random(is_heard.shape)
        self._stream_chances = np.where(is_heard, 0.95, 0.25 + 0.45 * nearness.argsort(1).argsort(1) / POOL)
        self._activity = np.asarray(plays.sum(1)).ravel() / plays.sum()
        self._chance = chance

    def requests(self, count: int) -> Requests:
        """Draws requests. A listener with more plays makes more of them."""
        listeners = self._chance.choice(len(self._activity), count, p=self._activity)
        columns = np.sort(self._chance.random((count, POOL)).argsort(1)[:, :CANDIDATES], 1)
        tables = (self._items, self._relevances, self._stream_chances)
        return Requests(listeners, *(table[listeners[:, None], columns] for table in tables))
